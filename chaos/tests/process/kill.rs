//! A broker that is killed again and again under load keeps its promises.
//!
//! `KILL_ROUNDS` (default 20) is the number of kills, `KILL_SEED` (default 1) the seed of their times. The binary is
//! `HOLDFAST_BIN`, or the one in the target directory of this test, which is built if missing.

use std::time::Duration;

use holdfast_chaos::broker::Launcher;
use holdfast_chaos::kill::{KillTest, Verdict};

use crate::binary;

fn kill_test(launcher: Launcher, rounds: u32, seed: u64) -> KillTest {
    KillTest {
        launcher,
        rounds,
        seed,
        round: Duration::from_millis(2000),
        rate: 200,
        directory: None,
        start_timeout: Duration::from_secs(120),
    }
}

#[test]
fn twenty_kills_lose_nothing_that_was_acknowledged() {
    let rounds = number("KILL_ROUNDS", 20) as u32;
    let seed = number("KILL_SEED", 1);
    let kill_test = kill_test(Launcher::Holdfast(binary::holdfast()), rounds, seed);
    let verdict = kill_test.run().expect("this machine can run a broker");
    println!("{}", verdict.summary());
    assert!(verdict.passed(), "again with: KILL_SEED={seed} KILL_ROUNDS={rounds} ./just test twenty_kills");
    assert_eq!(verdict.kills, rounds);
    assert!(verdict.acked > u64::from(rounds), "there were too few messages for a meaningful test");
}

/// Shows that the kill test can fail. The fault exists in debug builds only.
#[test]
fn kills_reveal_a_node_that_acknowledges_before_the_sync() {
    let holdfast = binary::holdfast().display().to_string();
    let start = "start --data-dir {dir} --mqtt 127.0.0.1:{port} --http 127.0.0.1:0 --cluster 127.0.0.1:0";
    let words = ["env", "HOLDFAST_FAULT=ack-before-sync", &holdfast].into_iter().chain(start.split(' '));
    let verdict = kill_test(Launcher::Command(words.map(str::to_owned).collect()), 4, 1)
        .run()
        .expect("this machine can run a broker");
    assert_broken(verdict, &["acked_is_delivered"]);
}

#[track_caller]
fn assert_broken(verdict: Verdict, promises: &[&str]) {
    let broken = |name: &&str| verdict.promises.iter().any(|p| p.name == *name && p.violations > 0);
    assert!(promises.iter().all(broken), "{}", verdict.summary());
    let evidence = verdict.evidence.expect("a broken promise leaves evidence");
    std::fs::remove_dir_all(evidence).expect("it can be removed");
}

fn number(variable: &str, default: u64) -> u64 {
    match std::env::var(variable) {
        Ok(text) => text.parse().expect("the variable holds a number"),
        Err(_) => default,
    }
}

/// `./just test-rest` skips this module if mosquitto is not installed.
mod needs_mosquitto {
    use std::path::PathBuf;

    use super::*;

    fn mosquitto() -> Option<PathBuf> {
        let path = format!("{}:/usr/sbin:/usr/local/sbin", std::env::var("PATH").unwrap_or_default());
        std::env::split_paths(&path).map(|folder| folder.join("mosquitto")).find(|path| path.exists())
    }

    /// Shows that the kill test can fail and pass with a broker from another project, which does not persist anything.
    #[test]
    fn a_broker_without_persistence_fails_when_it_is_killed_and_passes_when_it_is_not() {
        let mosquitto = mosquitto().expect("mosquitto is installed");
        let verdict = kill_test(Launcher::Mosquitto(mosquitto.clone()), 4, 1)
            .run()
            .expect("this machine can run a broker");
        assert_broken(verdict, &["session_present_is_honest", "acked_is_delivered"]);
        // Mosquitto 2.0.11 has reordered messages on a busy machine. At this rate a subscriber stays below its Receive Maximum.
        let calm = KillTest { rate: 10, ..kill_test(Launcher::Mosquitto(mosquitto), 0, 1) };
        let verdict = calm.run().expect("this machine can run a broker");
        assert!(verdict.passed(), "{}", verdict.summary());
    }
}
