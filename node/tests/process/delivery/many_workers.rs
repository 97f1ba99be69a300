//! A node of a large machine. The other tests have few workers, whatever the machine is.

use crate::common::Home;

const WORKERS: usize = 64;

#[test]
fn with_64_workers_each_client_gets_the_message_of_each_other_and_a_restart_keeps_the_sessions() {
    let home = Home::new();
    home.configure(&format!("workers = {WORKERS}\n"));
    let node = home.start();
    let threads = std::fs::read_dir(format!("/proc/{}/task", node.pid())).expect("a running process");
    assert!(threads.count() > WORKERS);
    // Connections go to the workers in turn, so each worker gets one.
    let mut clients: Vec<_> = (0..WORKERS).map(|number| node.clean(5, &format!("pump-{number}"))).collect();
    clients.iter_mut().for_each(|client| client.subscribe("plant/#", 1));
    node.durable(5, "absent").0.subscribe("plant/#", 1);
    for number in 0..WORKERS {
        let mut publisher = node.clean(5, &format!("valve-{number}"));
        publisher.store(&format!("plant/{number}"), number.to_string().as_bytes());
    }
    let all: Vec<usize> = (0..WORKERS).collect();
    for client in &mut clients {
        assert_eq!(client.receive_numbers(WORKERS), all);
    }
    node.stop();
    let node = home.start();
    let (mut absent, present) = node.durable(5, "absent");
    assert!(present);
    assert_eq!(absent.receive_numbers(WORKERS), all);
}
