//! The public paths that 62c16269 has added to those of ca304a1e.

import! { holdfast_chaos::bench;
    LinksArgs (run),
}

import! { holdfast_chaos::check;
    progress,
}

import! { holdfast_chaos::history;
    EventKind [Progress], ProgressEvent [Judged Elected LeaseEnded Disconnected Acknowledged],
}

import! { holdfast_chaos::proxy;
    Bandwidth, Traffic, Proxy (set_bandwidth set_ethernet_mtu traffic),
}

import! { holdfast_chaos::sim;
    Scenario [ThinLink Forgotten],
}

import! { holdfast_node::admin;
    CatchUp, LinkProblem, NodeActionError [Needed NeededAfterHandOver],
}

import! { holdfast_node::backup;
    BackupError [HoldLapsed],
}

import! { holdfast_node::bootstrap;
    NodeError [CopyOfSingleNode Refused MovedWithoutSeeds Duplicate],
}

import! { holdfast_node::channel;
    FeedEvent [CaughtUp],
}

import! { holdfast_node::cli;
    Command [Request],
}

import! { holdfast_node::cluster::link;
    Lane [Meta Session Publish],
}

import! { holdfast_node::config;
    Fault [CleaningIgnoresAbsent CleaningIgnoresFlights],
}

import! { holdfast_node::hub;
    HubError [Rollback],
}

import! { holdfast_node::log;
    Engine (copied_history_bytes), Fault [ForgottenEntries Diverged], Reader (bytes_after),
}

import! { holdfast_node::metrics;
    Dropped [Refused TopicRule], Limited [BackPressure RetainedDisk],
}

import! { holdfast_node::state::access;
    AccessKind [SharePolicy TopicRule],
}

import! { holdfast_node::state::meta;
    MetaOutcome [DateOffsets],
}

import! { holdfast_node::worker;
    List [HasTurn],
}
