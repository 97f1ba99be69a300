//! Valid and invalid settings from all sources.

use std::path::Path;

use holdfast_node_base::fault::Fault;

use super::*;

fn load_file(text: &str) -> Result<Config, Mistakes> {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("holdfast.toml");
    std::fs::write(&path, text).expect("a file");
    Config::check_file(&path)
}

/// The mistakes of a file as (line, key).
fn mistakes_of(text: &str) -> Vec<(usize, String)> {
    let place = |mistake: &Mistake| match mistake.origin {
        Origin::File(_, Some(line)) => (line, mistake.key.clone()),
        _ => panic!("not of a line: {mistake}"),
    };
    load_file(text).expect_err("mistakes").0.iter().map(place).collect()
}

fn load_flags(flags: &[(&'static str, &str)]) -> Result<Config, Mistakes> {
    let flags = flags.iter().map(|(flag, text)| (*flag, (*text).to_owned())).collect();
    Config::load(&Sources { flags, ..Sources::default() })
}

#[test]
fn defaults_are_a_whole_configuration() {
    let config = Config::load(&Sources::default()).expect("defaults are good");
    assert_eq!(config.listeners.mqtt[0].address.to_string(), "127.0.0.1:1883");
    assert_eq!(config.listeners.http.to_string(), "127.0.0.1:8083");
    assert_eq!(config.listeners.cluster.to_string(), "127.0.0.1:7883");
    assert_eq!((config.partitions, config.session_groups, config.replicas), (16, 8, 3));
    assert_eq!((config.storage.fsync, config.storage.bytes_max), (Fsync::Always, None));
    assert_eq!((config.node_id, config.fault, config.workers > 0), (None, None, true));
    assert_eq!((config.mqtt.packet_bytes_max, config.shutdown_grace.as_secs()), (8 << 20, 10));
    assert!(config.warnings.is_empty() && config.allow_anonymous && config.mqtt.connections_max.is_none());
}

#[test]
fn flags_win_over_environment_over_file() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("holdfast.toml");
    std::fs::write(&path, "partitions = 2\nreplicas = 2\nsession_groups = 2\n").expect("a file");
    let environment =
        [("HOLDFAST_PARTITIONS", "3"), ("HOLDFAST_REPLICAS", "4"), ("HOLDFAST_MQTT_CONNECT_TIMEOUT", "2s")];
    let sources = Sources {
        flags: vec![("--partitions", "5".into())],
        environment: environment.iter().map(|(name, text)| ((*name).into(), (*text).into())).collect(),
        file: Some(path),
    };
    let config = Config::load(&sources).expect("good settings");
    assert_eq!((config.partitions, config.replicas, config.session_groups), (5, 4, 2));
    assert_eq!(config.mqtt.connect_timeout, Duration::from_secs(2));
}

#[test]
fn a_file_may_set_every_key() {
    let text = r#"
        node_id = 4
        data_dir = "/var/lib/holdfast"
        workers = 2
        allow_anonymous = true
        log.format = "json"
        [listeners]
        mqtt = "0.0.0.0:1883"
        [cluster]
        seeds = ["127.0.0.1:7883", "[::1]:7883"]
        advertise = "localhost:7883"
        election_timeout_min = "300ms"
        tls = { ca = "ca.pem", cert = "node-4.pem", key = "node-4.key" }
        [mqtt]
        session_expiry_max = "2h"
        packet_bytes_max = "64KiB"
        inflight_max = 7
        retained_available = false
        [storage]
        fsync = "unsafe-none"
        bytes_max = "10GiB"
        reserve_bytes = 1_000
    "#;
    let config = load_file(text).expect("good settings");
    assert_eq!(
        (config.node_id.map(u64::from), config.workers, config.log_format),
        (Some(4), 2, LogFormat::Json)
    );
    assert_eq!((config.mqtt.session_expiry_max.as_secs(), config.mqtt.packet_bytes_max), (7200, 65_536));
    assert_eq!((config.storage.fsync, config.storage.bytes_max), (Fsync::UnsafeNone, Some(10 << 30)));
    assert_eq!((config.storage.reserve_bytes, config.mqtt.retained_available), (1000, false));
    assert_eq!(config.cluster.seeds, ["127.0.0.1:7883", "[::1]:7883"]);
    assert_eq!(config.cluster.advertise.as_deref(), Some("localhost:7883"));
    assert_eq!(config.cluster.tls.as_ref().map(|tls| tls.key.as_path()), Some(Path::new("node-4.key")));
    assert_eq!(config.cluster.ticks(), (2, 6..=20));
}

#[test]
fn every_mistake_of_a_file_comes_with_its_line() {
    let text = "partition = 3\nreplicas = 9\n\n[mqtt]\nconnect_timeout = 10\nkeep_alive = \"1s\"\n\
                inflight_max = \"7\"\n[listeners]\nmqtt = \"somewhere\"\nmqtts = \"nowhere\"\n\
                [log]\nformat = \"xml\"\n[storage]\nfsync = \"never\"\n";
    let expected = [
        (1, "partition"),
        (2, "replicas"),
        (5, "mqtt.connect_timeout"),
        (6, "mqtt.keep_alive"),
        (7, "mqtt.inflight_max"),
        (9, "listeners.mqtt"),
        (10, "listeners.mqtts"),
        (12, "log.format"),
        (14, "storage.fsync"),
    ];
    assert_eq!(mistakes_of(text), expected.map(|(line, key)| (line, key.to_owned())));
}

#[test]
fn a_file_that_is_not_toml_is_reported_with_its_other_mistakes() {
    let mistakes = mistakes_of("partitions = \nreplicas = 9\n");
    assert!(mistakes.iter().any(|(line, key)| *line == 1 && key.is_empty()), "{mistakes:?}");
    assert!(mistakes.contains(&(2, "replicas".into())), "{mistakes:?}");
}

#[test]
fn a_mistake_in_a_listener_hides_no_other() {
    let text = "[listener.a]\nkind = \"tcp\"\naddress = 1\nproxy_from = [\"here\", \"there\"]\n\
                [listener.b]\nkind = \"mqtts\"\naddress = \"nowhere\"\npassword_file = \"/nowhere\"\n\
                [listener.c]\nkind = \"ws\"\naddress = 8083\n";
    let mut lines: Vec<usize> = mistakes_of(text).iter().map(|(line, _)| *line).collect();
    lines.sort_unstable();
    assert_eq!(lines, [2, 4, 4, 6, 7, 8, 11]);
    assert_eq!(mistakes_of("replicas = 9\nlisteners.mqtt = \"off\"\n").len(), 2);
}

#[test]
fn a_port_alone_is_one_on_loopback_for_every_listener() {
    for key in KEYS.iter().filter(|key| matches!(key.kind, Kind::Address | Kind::Addresses)) {
        let text = value::read(key.kind, "1884").expect(key.name).text(key.kind);
        assert_eq!(text.as_deref(), Some("127.0.0.1:1884"));
        for invalid in ["65536", "+1", ":1884"] {
            assert!(value::read(key.kind, invalid).is_err(), "{invalid}");
        }
    }
    let text = "listeners = { mqtt = [1, \"[::1]:2\"], ws = 3, http = \"4\" }\ncluster.seeds = \"5, a:6\"\n";
    let config = load_file(text).expect("good settings");
    let addresses: Vec<_> =
        config.listeners.mqtt.iter().map(|listener| listener.address.to_string()).collect();
    assert_eq!(addresses, ["127.0.0.1:1", "[::1]:2", "127.0.0.1:3"]);
    assert_eq!(config.listeners.http.to_string(), "127.0.0.1:4");
    assert_eq!(config.cluster.seeds, ["127.0.0.1:5", "a:6"]);
}

#[test]
fn a_single_string_is_a_list() {
    let text =
        "http.tls = true\ntls = { cert = \"a.pem\", key = \"a.key\" }\nlimits.client.bytes_in = \"1MB/s\"\n";
    let config = load_file(text).expect("good settings");
    assert_eq!(config.http.tls.expect("certificates").pairs, [("a.pem".into(), "a.key".into())]);
    assert_eq!(mistakes_of("http.hosts = [1]\n"), [(1, "http.hosts".to_owned())]);
}

#[test]
fn a_mistake_reads_file_line_key() {
    let error = load_file("x = 1\n").expect_err("no such key").to_string();
    assert!(error.ends_with("holdfast.toml:1: x: no such setting"), "{error}");
    let error =
        Config::check_file(Path::new("/nowhere/holdfast.toml")).expect_err("no such file").to_string();
    assert!(error.starts_with("/nowhere/holdfast.toml: cannot be read"), "{error}");
}

#[test]
fn other_machines_are_let_in_only_on_purpose() {
    let tls = [("--tls-cert", "a.pem"), ("--tls-key", "a.key")];
    for flag in ["--mqtt", "--mqtts", "--ws", "--wss", "--http"] {
        let given = [&[(flag, "0.0.0.0:0")][..], &tls].concat();
        let error = load_flags(&given).expect_err("refused").to_string();
        assert!(error.contains("--allow-anonymous"), "{error}");
        load_flags(&[&given[..], &[("--allow-anonymous", "true")]].concat()).expect("it is meant");
    }
    load_flags(&[("--mqtt", "[::1]:0"), ("--http", "localhost:0")]).expect("loopback is open");
}

#[test]
fn users_and_rules_come_from_files_that_are_checked() {
    let dir = tempfile::tempdir().expect("a folder");
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("a file");
        path.display().to_string()
    };
    let (users, rules) = (file("passwd", "# none yet\n"), file("acl", "topic read a/#\n"));
    let text = format!("[access]\npassword_file = \"{users}\"\nacl_file = \"{rules}\"\n");
    let config = load_file(&format!("listeners = {{ mqtt = \"0.0.0.0:1\", http = \"0.0.0.0:2\" }}\n{text}"));
    let config = config.expect("there is a password file");
    assert!(
        !config.allow_anonymous
            && config.warnings.is_empty()
            && config.access.grant_parts
            && !config.needs_stored_users()
    );
    assert!(load_file(&format!("allow_anonymous = true\n{text}")).is_ok_and(|config| config.allow_anonymous));
    for nobody in [format!("access.acl_file = \"{rules}\"\n"), "allow_anonymous = false\n".to_owned()] {
        let config = load_file(&nobody).expect("good settings");
        assert!(!config.allow_anonymous && config.needs_stored_users());
    }
    let (wrong, many) = (file("wrong", "ann:sesame\n\nbob\n"), file("many", &"x\n".repeat(50)));
    let text = format!("access = {{ password_file = \"{wrong}\", acl_file = \"{many}\" }}\n");
    let mistakes = load_file(&text).expect_err("bad files");
    assert!(mistakes.0.len() == 23 && !mistakes.to_string().contains("sesame"), "{mistakes}");
    assert!(
        mistakes.to_string().starts_with(&format!("{wrong}:1: `ann` has no supported password hash")),
        "{mistakes}"
    );
    let missing = mistakes_of("[access]\npassword_file = \"/nowhere/passwd\"\n");
    assert_eq!(missing, [(2, "access.password_file".to_owned())]);
}

#[test]
fn a_listener_with_users_of_its_own_may_be_open_to_other_machines() {
    let open = "[listener.a]\nkind = \"mqtt\"\naddress = \"0.0.0.0:1\"\n";
    assert!(load_file(&format!("{open}providers = [\"certificate\"]\n")).is_ok());
    let error = load_file(&format!("{open}mount_point = \"a\"\n")).expect_err("refused").to_string();
    assert!(
        error.contains("is open to other machines")
            && error.contains("listener.a.mount_point: must end with `/`"),
        "{error}"
    );
}

#[test]
fn there_may_be_several_listeners_of_each_kind() {
    let environment = [
        ("HOLDFAST_LISTENERS_WS", "127.0.0.1:0"),
        ("HOLDFAST_LISTENER_FACTORY_CLIENT_CERTIFICATE", "required"),
        ("HOLDFAST_LISTENER_FACTORY_CLIENT_CA", "devices.pem"),
    ];
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("holdfast.toml");
    let text = "[tls]\ncert = [\"a.pem\", \"b.pem\"]\nkey = [\"a.key\", \"b.key\"]\n\
                [listener.factory]\nkind = \"mqtts\"\naddress = \"127.0.0.1:8884\"\nproxy_from = [\"10.0.0.0/24\"]\n\
                [listener.page]\nkind = \"wss\"\naddress = \"[::1]:0\"\ncert = [\"own.pem\"]\nkey = [\"own.key\"]\n\
                origins = [\"https://app.example\"]\nconnections_max = 7\n";
    std::fs::write(&path, text).expect("a file");
    let sources = Sources {
        flags: vec![("--mqtt", "127.0.0.1:1,[::1]:1".into()), ("--mqtts", "127.0.0.1:2".into())],
        environment: environment.iter().map(|(name, text)| ((*name).into(), (*text).into())).collect(),
        file: Some(path),
    };
    let listeners = Config::load(&sources).expect("good settings").listeners.mqtt;
    let kinds: Vec<_> = listeners
        .iter()
        .map(|listener| format!("{} {} {}", listener.name, listener.kind.name(), listener.address))
        .collect();
    let expected = [
        "mqtt mqtt 127.0.0.1:1",
        "mqtt mqtt [::1]:1",
        "mqtts mqtts 127.0.0.1:2",
        "ws ws 127.0.0.1:0",
        "factory mqtts 127.0.0.1:8884",
        "page wss [::1]:0",
    ];
    assert_eq!(kinds, expected);
    let tls: Vec<_> = listeners.iter().filter_map(|listener| listener.tls.as_ref()).collect();
    assert_eq!(tls.iter().map(|tls| tls.pairs.len()).collect::<Vec<_>>(), [2, 2, 1]);
    assert_eq!(tls[1].clients, ClientCertificates::Required { ca: "devices.pem".into(), crl: None });
    assert!(listeners[4].proxy_from.contains("10.0.0.9".parse().expect("an address")));
    assert_eq!((listeners[5].connections_max, listeners[5].origins.len()), (Some(7), 1));
}

#[test]
fn a_listener_names_what_it_lacks() {
    for (text, expected) in [
        ("[listeners]\nmqtts = \"127.0.0.1:1\"\n", &["listeners.mqtts"][..]),
        ("[listeners]\nmqtt = []\n", &["listeners.mqtt"]),
        ("[listener.a]\nkind = \"mqtt\"\n", &["listener.a.address"]),
        ("[listener.a]\naddress = \"127.0.0.1:1\"\n", &["listener.a.kind"]),
        ("[listener.a]\nkind = \"mqtt\"\naddress = \"127.0.0.1:1883\"\n", &["listener.a.address"]),
        ("[listener.a]\nkind = \"mqtt\"\naddress = \"0.0.0.0:1\"\n", &["listener.a.address"]),
        ("[listener.A]\nkind = \"mqtt\"\n", &["listener.A.kind"]),
        (
            "[listener.a]\nkind = \"mqtt\"\naddress = \"127.0.0.1:1\"\ncert = [\"x\"]\norigins = [\"*\"]\n",
            &["listener.a.cert", "listener.a.origins"],
        ),
        (
            "[listener.a]\nkind = \"ws\"\naddress = \"127.0.0.1:1\"\nproxy_from = [\"here\"]\norigins = [\"here\"]\n",
            &["listener.a.proxy_from", "listener.a.origins"],
        ),
        (
            "tls = { cert = [\"x\"], key = [\"y\", \"z\"] }\n[listener.a]\nkind = \"wss\"\naddress = \"127.0.0.1:1\"\n\
             client_certificate = \"required\"\n",
            &["tls.cert", "listener.a.client_ca"],
        ),
        (
            "tls = { cert = [\"x\"], key = [\"y\"] }\n[listener.a]\nkind = \"wss\"\naddress = \"127.0.0.1:1\"\n\
             client_ca = \"z\"\n",
            &["listener.a.client_certificate"],
        ),
    ] {
        let mistakes = load_file(text).expect_err(text).0;
        assert_eq!(
            mistakes.iter().map(|mistake| mistake.key.as_str()).collect::<Vec<_>>(),
            expected,
            "{text}"
        );
    }
}

#[test]
fn seeds_are_host_and_port() {
    let seeds = |list: &str| load_flags(&[("--seeds", list)]).map(|config| config.cluster.seeds.len());
    assert_eq!(seeds("localhost:7883,kelp-2.sea:7883,127.0.0.1:7884,[::1]:7883"), Ok(4));
    for list in
        ["here", "here:", ":7883", "here:0", "here:70000", "here:+1", "a b:1", "::1:7883", "a:1,,b:1", "a:1,"]
    {
        let error = seeds(list).expect_err(list).to_string();
        assert!(error.contains("--seeds: cluster.seeds") && error.contains("is not HOST:PORT"), "{error}");
    }
    let error = seeds("a:1,b:1,a:1").expect_err("twice").to_string();
    assert!(error.contains("a:1 is named twice"), "{error}");
    let many: Vec<_> = (0..65).map(|number| format!("kelp-{number}:7883")).collect();
    let error = seeds(&many.join(",")).expect_err("too many").to_string();
    assert!(error.contains("65 seeds are too many"), "{error}");
    assert_eq!(mistakes_of("[cluster]\nadvertise = \"here\"\n"), [(2, "cluster.advertise".to_owned())]);
}

#[test]
fn hosts_of_the_admin_api_may_have_a_port() {
    let hosts =
        |list: &str| load_file(&format!("[http]\nhosts = [{list}]\n")).map(|config| config.http.hosts);
    let good = "\"kelp.example\", \"kelp:8443\", \"10.0.0.1\", \"[::1]:80\"";
    assert_eq!(hosts(good).map(|hosts| hosts.len()), Ok(4));
    for bad in ["*", "http://kelp", "kelp/", "kelp:0", ""] {
        let error = hosts(&format!("\"{bad}\"")).expect_err(bad).to_string();
        assert!(error.contains("neither HOST nor HOST:PORT"), "{error}");
    }
}

#[test]
fn the_admin_api_uses_the_certificates_of_the_listeners() {
    let tls = "[tls]\ncert = [\"a.pem\"]\nkey = [\"a.key\"]\n";
    let http = |text: &str| load_file(text).map(|config| config.http);
    let found = http(&format!("http.tls = true\n{tls}")).expect("good settings").tls;
    assert_eq!(found.expect("certificates").pairs, [("a.pem".into(), "a.key".into())]);
    assert!(http(tls).is_ok_and(|http| http.tls.is_none() && !http.plain_login));
    assert_eq!(mistakes_of("http.tls = true\n"), [(1, "http.tls".to_owned())]);
}

#[test]
fn with_a_link_key_the_link_listens_where_the_seeds_reach_it() {
    let load = |seeds, more: &[(&'static str, &str)]| {
        let flags = [&[("--link-key-file", "link.key"), ("--seeds", seeds)], more].concat();
        load_flags(&flags).map_err(|error| error.to_string())
    };
    let config = load("kelp-1,10.0.0.2,fd00::3,[fd00::4],kelp-5:7883", &[]).unwrap();
    assert_eq!(
        config.cluster.seeds,
        ["kelp-1:7883", "10.0.0.2:7883", "[fd00::3]:7883", "[fd00::4]:7883", "kelp-5:7883"]
    );
    assert!(config.listeners.http.ip().is_loopback());
    assert!(config.listeners.mqtt.iter().all(|listener| listener.address.ip().is_loopback()));
    for (seeds, more, bound) in [
        ("kelp-1,kelp-2", &[][..], "0.0.0.0:7883"),
        ("kelp-1:7000,kelp-2:7000", &[], "0.0.0.0:7000"),
        ("kelp-1,kelp-2:7000", &[("--cluster", "10.0.0.2:7000")], "10.0.0.2:7000"),
        ("localhost,127.0.0.2,7001", &[], "127.0.0.1:7883"),
    ] {
        assert_eq!(load(seeds, more).unwrap().listeners.cluster.to_string(), bound);
    }
    assert!(load("kelp-1,kelp-2:7000", &[]).unwrap_err().contains("listeners.cluster"));
    assert!(load("kelp-1,kelp-1:7883", &[]).unwrap_err().contains("named twice"));
    assert!(load("kelp-1,70000", &[]).unwrap_err().contains("`70000` is not HOST:PORT"));
    assert!(load_flags(&[("--link-key-file", "link.key")]).unwrap().listeners.cluster.ip().is_loopback());
    assert!(load_flags(&[("--seeds", "kelp-1:7883")]).unwrap().listeners.cluster.ip().is_loopback());
}

#[test]
fn a_link_key_is_a_file_and_excludes_certificates() {
    let both = "[cluster]\nlink_key_file = \"link.key\"\ntls = { ca = \"a\", cert = \"b\", key = \"c\" }\n";
    assert_eq!(mistakes_of(both), [(2, "cluster.link_key_file".to_owned())]);
    let error = load_flags(&[("--link-key-file", "holdfast-link-key-1:a1a1")]).unwrap_err().to_string();
    assert!(error.contains("is the key itself") && !error.contains("a1a1"), "{error}");
}

#[test]
fn other_machines_are_nodes_only_with_certificates() {
    let tls = "tls = { ca = \"a\", cert = \"b\", key = \"c\" }\n";
    for (key, text) in [
        ("listeners.cluster", "listeners.cluster = \"0.0.0.0:7883\"\n[cluster]\n"),
        ("cluster.seeds", "[cluster]\nseeds = [\"127.0.0.1:7883\", \"10.0.0.2:7883\"]\n"),
        ("cluster.advertise", "[cluster]\nadvertise = \"10.0.0.1:7883\"\n"),
    ] {
        let error = load_file(text).expect_err("no certificates").to_string();
        assert!(error.contains(key) && error.contains("holdfast cert new"), "{error}");
        load_file(&format!("{text}{tls}")).expect("with certificates");
    }
    let error = load_file("[cluster.tls]\nca = \"ca.pem\"\n").expect_err("one of three");
    assert_eq!(
        error.0.iter().map(|mistake| mistake.key.as_str()).collect::<Vec<_>>(),
        ["cluster.tls.cert", "cluster.tls.key"]
    );
}

#[test]
fn the_times_of_a_cluster_must_fit_together() {
    for (line, key) in [
        ("election_timeout_min = \"2s\"", "cluster.election_timeout_min"),
        ("election_timeout_max = \"400ms\"", "cluster.election_timeout_max"),
        ("heartbeat = \"500ms\"", "cluster.heartbeat"),
        ("tick = \"1s\"", "cluster.election_timeout_min"),
        ("election_timeout_max = \"4s\"", "cluster.election_timeout_max"),
        ("lease = \"1s\"", "cluster.lease"),
    ] {
        let error = load_file(&format!("[cluster]\n{line}\n")).expect_err(line);
        assert_eq!(error.0.iter().map(|mistake| mistake.key.as_str()).collect::<Vec<_>>(), [key], "{error}");
    }
    let faster = "[cluster]\ntick = \"10ms\"\nheartbeat = \"25ms\"\nelection_timeout_min = \"100ms\"\n";
    assert_eq!(load_file(faster).expect("faster").cluster.ticks(), (3, 10..=100));
}

#[test]
fn limits_must_fit_together() {
    assert_eq!(
        mistakes_of("[retention]\nhard_bytes = \"2MiB\"\nbytes = \"3MiB\"\n"),
        [(2, "retention.hard_bytes".to_owned())]
    );
    assert_eq!(
        mistakes_of("[mqtt]\nconnect_bytes_max = \"9MiB\"\n[retention]\nbytes = \"32GiB\"\n"),
        [(2, "mqtt.connect_bytes_max".to_owned())]
    );
    assert_eq!(load_file("").expect("the defaults").retention.hard_bytes, u64::MAX);
    let config = load_file("mqtt.packet_bytes_max = \"16KiB\"\n").expect("a small limit");
    assert_eq!(config.mqtt.connect_bytes_max, 16 << 10);
}

#[test]
fn the_environment_may_hold_strange_names() {
    let environment = vec![
        ("HOLDFAST_SERVICE_HOST".into(), "10.0.0.1".into()),
        ("HOLDFAST_LOG".into(), "debug".into()),
        ("HOLDFAST_IMAGE".into(), "kelp".into()),
    ];
    let config = Config::load(&Sources { environment, ..Sources::default() }).expect("no mistake");
    assert_eq!(config.warnings.len(), 1);
    assert!(config.warnings[0].contains("HOLDFAST_IMAGE"));
}

#[test]
fn a_fault_is_only_for_builds_with_assertions() {
    let fault = |text: &str| {
        let environment = vec![("HOLDFAST_FAULT".into(), text.into())];
        Config::load(&Sources { environment, ..Sources::default() })
    };
    let expected = cfg!(debug_assertions).then_some(Fault::AckBeforeSync);
    assert_eq!(fault("ack-before-sync").expect("a fault").fault, expected);
    let off = |text: &str| fault(text).expect("a fault").pretence.clock_ms;
    assert_eq!(off("clock-ms=-5"), if cfg!(debug_assertions) { -5 } else { 0 });
    let level = |text: &str| fault(text).expect("a fault").pretence.level;
    assert_eq!(level("feature-level=2"), cfg!(debug_assertions).then_some(2));
    assert_eq!(fault("typo").is_err(), cfg!(debug_assertions));
}

#[test]
fn only_builds_with_assertions_shorten_their_housekeeping() {
    let speed = |text: &str| {
        let environment = vec![("HOLDFAST_HOUSEKEEPING_SPEED".into(), text.into())];
        let config = Config::load(&Sources { environment, ..Sources::default() }).ok()?;
        assert_eq!(config.warnings, [""; 0]);
        Some(config.housekeeping_speed.get())
    };
    let expected = if cfg!(debug_assertions) { [Some(5), None, None, None] } else { [Some(1); 4] };
    assert_eq!(["5", "0", "6", "fast"].map(speed), expected);
}

#[test]
fn only_builds_with_assertions_take_tiny_sizes() {
    let seed = |text: &str| {
        let environment = vec![("HOLDFAST_TINY_SIZES".into(), text.into())];
        let config = Config::load(&Sources { environment, ..Sources::default() }).ok()?;
        assert_eq!(config.warnings, [""; 0]);
        Some(config.tiny_sizes)
    };
    let expected = if cfg!(debug_assertions) { [Some(Some(7)), None] } else { [Some(None); 2] };
    assert_eq!(["7", "tiny"].map(seed), expected);
}

#[test]
fn units_are_read_as_written() {
    use value::{Value, read};
    let time = Kind::Time { min: Duration::ZERO, max: Duration::MAX };
    let size = Kind::Size { min: 0, max: u64::MAX };
    let millis =
        |text| read(time, text).map(|value| if let Value::Time(t) = value { t.as_millis() } else { 0 });
    assert_eq!(
        ["5ms", "10s", "2m", "3h", "7d"].map(|t| millis(t).ok()),
        [5, 10_000, 120_000, 10_800_000, 604_800_000].map(Some)
    );
    assert_eq!(
        ["512", "1B", "2KiB", "64MiB"].map(|t| read(size, t).ok()),
        [512, 1, 2048, 64 << 20].map(|n| Some(Value::Number(n)))
    );
    assert_eq!(
        ["1KB", "1kB", "2MB", "10GB", "3 TB"].map(|t| read(size, t).ok()),
        [1_000, 1_000, 2_000_000, 10_000_000_000, 3_000_000_000_000].map(|n| Some(Value::Number(n)))
    );
    for text in ["10GB", "10GiB", "1500MB", "1000", "64KiB"] {
        assert_eq!(read(size, text).expect("a size").text(size).as_deref(), Some(text));
    }
    for text in ["10", "s", "-1s", "1.5s", "10 parsecs", "99999999999999999999s", "18446744073709551615d"] {
        assert!(millis(text).is_err(), "{text}");
    }
    for text in ["1Mb", "1.5GB", "18446745TB", "MiB", "-1", "17179869184GiB", "_"] {
        assert!(read(size, text).is_err(), "{text}");
    }
}

#[test]
fn a_value_without_quotes_or_unit_gets_one_hint_that_works() {
    let file = "allow_anonymous = yes\n[retention]\nage = 7\nnode_bytes = 10GB\n";
    let error = load_file(file).expect_err("refused").to_string();
    let hints: Vec<&str> = error.lines().filter_map(|line| Some(line.split_once(": ")?.1)).collect();
    let expected = [
        "allow_anonymous: `yes` is not true or false",
        "retention.age: 7 has no unit; write a string such as \"7d\"",
        "retention.node_bytes: a string needs quotes; write \"10GB\"",
    ];
    assert_eq!(hints, expected);
    load_file("[retention]\nage = \"7d\"\nnode_bytes = \"10GB\"\n").expect("the hints work");
}

#[test]
fn the_manual_has_every_key_with_its_default_and_range() {
    let manual = include_str!("../../../../docs/reference/configuration.md");
    let row = |line: &str| -> Option<Vec<String>> {
        let cells = line.strip_prefix("| `")?.trim_end_matches('|').split('|');
        Some(cells.map(|cell| cell.trim().trim_matches('`').to_owned()).collect())
    };
    let rows: Vec<Vec<String>> = manual.lines().filter_map(row).collect();
    for (key, row) in KEYS.iter().zip(&rows) {
        let default = if key.default.is_empty() { "unset" } else { key.default };
        let range = if key.kind == Kind::Unavailable {
            "not available in this version".into()
        } else {
            key.kind.to_string()
        };
        let expected = [key.name, key.flag.unwrap_or(""), default, &range];
        assert_eq!(row[..4], expected.map(str::to_owned), "docs/reference/configuration.md");
        assert!(row[4].len() > 20, "{} says what it is and costs", key.name);
    }
    assert_eq!(rows.len(), KEYS.len(), "docs/reference/configuration.md has other keys than the code");
}

#[test]
fn the_commit_interval_is_longer_in_a_cluster_unless_it_is_set() {
    let seeds = ("HOLDFAST_CLUSTER_SEEDS", "127.0.0.1:7881,127.0.0.1:7882,127.0.0.1:7883");
    let set = ("HOLDFAST_STORAGE_COMMIT_INTERVAL", "8ms");
    for (variables, ms) in [(&[][..], 7), (&[seeds], 16), (&[seeds, set], 8)] {
        let environment = variables.iter().map(|&(name, text)| (name.into(), text.into())).collect();
        let config = Config::load(&Sources { flags: Vec::new(), environment, file: None }).unwrap();
        assert_eq!(config.storage.commit_interval.as_millis(), ms);
        assert_eq!(config.storage.is_commit_interval_set, variables.contains(&set));
    }
}

#[test]
fn the_default_numbers_of_groups_follow_seeds_and_expected_nodes() {
    let groups = |seeds: u16, flags: &[(&'static str, &str)]| {
        let seeds: Vec<_> = (0..seeds).map(|number| format!("127.0.0.1:{}", 7883 + number)).collect();
        let flags = flags
            .iter()
            .map(|(flag, value)| (*flag, value.to_string()))
            .chain([("--seeds", seeds.join(","))]);
        let config = Config::load(&Sources { flags: flags.collect(), ..Sources::default() }).unwrap();
        (
            config.partitions,
            config.session_groups,
            config.warnings.iter().any(|text| text.contains("too few")),
        )
    };
    assert_eq!(groups(8, &[]), (16, 8, false));
    assert_eq!(groups(9, &[]), (32, 16, false));
    assert_eq!(groups(3, &[("--nodes-expected", "40")]), (128, 64, false));
    assert_eq!(groups(3, &[("--nodes-expected", "40"), ("--partitions", "20")]), (20, 64, true));
}

#[test]
fn an_unset_memtable_and_reserve_follow_a_small_disk() {
    let mebibytes = |settings: &str, disk: u64| {
        let mut storage =
            load_file(&format!("[storage]\nmemory = \"1GiB\"\n{settings}")).expect("valid").storage;
        storage.fit_to_disk(disk << 20);
        (storage.memory.memtable >> 20, storage.reserve_bytes >> 20)
    };
    let sizes = [10, 200, 400, 2_048, 100_000].map(|disk| mebibytes("", disk));
    assert_eq!(sizes, [(1, 24), (3, 50), (6, 100), (32, 512), (64, 512)]);
    assert_eq!(mebibytes("bytes_max = \"256MiB\"", 100_000), (4, 512));
    assert_eq!(mebibytes("memtable_bytes = \"64MiB\"", 400), (64, 160));
    assert_eq!(mebibytes("reserve_bytes = \"512MiB\"", 400), (6, 512));
    assert_eq!(mebibytes("reserve_bytes = 0", 400), (6, 0));
}
