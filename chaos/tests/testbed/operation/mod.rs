//! Nodes, disks, clocks and the shape of a cluster.
