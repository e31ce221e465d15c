//! No acknowledged write is lost when processes, disks, clocks and networks fail.

mod clock;
mod cluster_crash;
mod crash;
mod damage;
mod disk;
mod environment;
mod failpoints;
mod full_log;
mod guards;
mod leader_priority;
mod leases;
mod mistakes;
mod older_copy;
mod partitions;
mod power;
mod robustness;
mod sick_member;
mod space;
mod stuck_leader;
mod weather;
