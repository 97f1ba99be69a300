//! Data on disk: restarts, retention, damage, backup and recovery.

mod backup;
mod damage;
mod forgotten;
mod full_disk;
mod recover;
mod restart;
mod retention;
mod wal_end;
