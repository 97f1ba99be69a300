//! Small cases of `fleet` and `costs`.

use std::process::Command;

/// The cells of the table that a command prints, and the directory in which it ran.
fn table(arguments: &str) -> (Vec<Vec<String>>, tempfile::TempDir) {
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast-chaos"));
    let output = command
        .args(arguments.split(' '))
        .env("HOLDFAST_WORKERS", "1")
        .current_dir(&directory)
        .output()
        .expect("it starts");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    (
        text.lines()
            .skip(2)
            .map(|line| line.split('|').skip(1).map(|cell| cell.trim().to_owned()).collect())
            .collect(),
        directory,
    )
}

fn row<'a>(rows: &'a [Vec<String>], name: &str) -> &'a [String] {
    rows.iter().find(|row| row[1] == name).expect("the row")
}

#[test]
fn a_node_takes_more_clients_than_one_step_through_all_events() {
    let (rows, directory) = table("fleet --clients 9000 --rate 500 --duration 1s --dir .");
    assert_eq!(row(&rows, "slow broadcast")[6], "9000 deliveries");
    assert!(row(&rows, "connect")[7].parse::<f64>().unwrap() > 0.0, "no CPU time: {rows:?}");
    assert!(row(&rows, "resume")[6].starts_with("9000 clients, 50 deliveries"), "{rows:?}");
    let report = std::fs::read_to_string(directory.path().join("fleet.html")).unwrap();
    assert_eq!(report.matches("<svg").count(), 3 * rows.len());
}

#[test]
fn three_nodes_lose_nothing_when_one_dies_one_joins_and_one_is_drained() {
    let (rows, _) = table("fleet --nodes 3 --clients 1100 --rate 300 --duration 1s --dir .");
    assert!(row(&rows, "death and resume")[6].starts_with("1100 clients, 30 deliveries"), "{rows:?}");
    assert_ne!(row(&rows, "snapshot")[6], "0 snapshots");
}

#[test]
fn devices_that_subscribe_or_resume_together_share_their_queries_and_reads() {
    let (rows, _) = table("costs --nodes 6 --partitions 32 --session-groups 4 --clients 300");
    for phase in ["subscribe", "resume"] {
        let [queries, reads] = [5, 6].map(|column| row(&rows, phase)[column].parse::<u32>().unwrap());
        assert!((1..4 * 300).contains(&queries) && reads < 4 * 300, "a node lacks 16 partitions: {rows:?}");
    }
}

#[test]
fn the_messages_of_a_full_load_share_their_entries_and_syncs() {
    let (rows, _) = table("costs --full-load --nodes 3 --partitions 4 --session-groups 1");
    let [entries, syncs] = [2, 3].map(|column| rows[0][column].parse::<f64>().unwrap());
    assert!(0.0 < syncs && syncs < entries && entries < 1_000.0, "{rows:?}");
}

#[test]
fn forty_founders_give_each_group_its_three_replicas_and_serve() {
    let (rows, _) = table("costs --nodes 40 --partitions 1 --session-groups 1 --clients 1");
    assert!(rows.iter().any(|row| row[..2] == ["40", "resume"]), "{rows:?}");
}
