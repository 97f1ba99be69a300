//! Public paths of `holdfast-chaos`.

import! { holdfast_chaos::bench;
    BenchArgs (run), MovesArgs (run), ScaleArgs (run), memory,
}

import! { holdfast_chaos::broker;
    Broker (pid wait_until_ready exited kill stop), Instance (new set_variable set_acl add_listener authority
    address log_tail keep), Launcher [Holdfast Mosquitto Command] (start), find_holdfast,
}

import! { holdfast_chaos::check;
    PROMISES, Promise (is_judged_by), Violation, all, excerpt, lines,
}

import! { holdfast_chaos::client;
    Client (open open_with idle_time send), Connack, accepts_connections, clean_connect, read_retained,
}

import! { holdfast_chaos::cluster;
    Cluster (local external founders index_of members nodes proxy why_no_injection directory keep start_all),
    ClusterConfig (new), Hooks, Member, Moves, Node (id is_member prepare_join finish_join is_joining
    begin_leave mqtt api start kill stop pause resume is_up unexpected_exit expect_exit faults pid starts
    binary data_directories can_restart can_pause is_serving why_not_serving request log_tail view),
    NodeFaults (set_clock set_sync_micros report_disk_full fail_writes), Partition, Replica, View (fetch),
}

import! { holdfast_chaos::endpoint;
    ClientAccess (of_user), ClientArgs (access), Endpoint (new resolve),
}

import! { holdfast_chaos::failover;
    Distribution, FailoverArgs (run), FailoverReport (summary),
}

import! { holdfast_chaos::history;
    Event, EventKind [Connected Unanswered Subscribed Sent Acked Delivered Broken Reused Killed RetainedRead
    RetainedSeen WillDue Served Opened Closed Entry Weather Struck Isolated Rejoined Room View Logged Led
    Known Derived Overdue], History (new is_subscribed describe sent disk_was_full disk_was_full_for),
    Message, PublisherFacts, SubscriberFacts, View, matches,
}

import! { holdfast_chaos::kill;
    KillTest (run), Verdict (passed summary),
}

import! { holdfast_chaos::load;
    Figures (get json), LoadArgs (new run measure), Workload [FanIn FanOut P2p Connect Idle Backlog Resume
    Retained],
}

import! { holdfast_chaos::process;
    Usage, raise_open_files, seconds_by_thread, usage,
}

import! { holdfast_chaos::proxy;
    Proxy (start fronts add_rule remove_rule counts), Rule (CUT), RuleId,
}

import! { holdfast_chaos::seed;
    Seed (new bits below branch),
}

import! { holdfast_chaos::sim;
    Outcome, Sim (new rerun_command run), SimArgs (run), steps,
}

import! { holdfast_chaos::storm;
    Outcome (passed summary violations json page), Storm (new run), StormArgs (run),
}

import! { holdfast_chaos::transport;
    Transport [Tcp Tls WebSocket],
}

import! { holdfast_chaos::verdict;
    PromiseResult,
}

import! { holdfast_chaos::wire;
    Ack [Puback Pubrec Pubrel Pubcomp], Connect, Level [V4 V5] (from_byte), Login, Packet [Connack Publish Ack
    Suback Disconnect Other], ProtocolError, Publish, Will, ack, connect, connect_with, disconnect, ping,
    publish, subscribe, take,
}
