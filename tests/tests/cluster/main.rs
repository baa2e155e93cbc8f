//! Tests with real processes: user commands, and processes that die meanwhile. By default they are
//! short; `MUSTER_SCALE=full` runs them at full size.

#![allow(clippy::print_stderr)] // a test prints its seed

mod access;
mod alerts;
mod alerts_resources;
mod artifacts;
mod as_typed;
mod autoscale;
mod backups;
mod bad_input;
mod batch;
mod breakers;
mod cache;
mod checkpoints;
mod client_limits;
mod clients;
mod cluster_secret;
mod collections;
mod container_engines;
mod container_evictions;
mod container_images;
mod container_kills;
mod container_removal;
mod container_reruns;
mod containers;
mod contexts;
mod contracts;
mod cost;
mod crash;
mod dashboard;
mod definitions;
mod dev;
mod devices;
mod disk;
mod doctor;
mod drills;
mod enter;
mod estimates;
mod evictions;
mod failover;
mod fencing;
mod first_steps;
mod gangs;
mod gpu_driver;
mod gpu_health;
mod gpus;
mod grpc;
mod hanging;
mod interfaces;
mod isolation;
mod job_changes;
mod job_control;
mod jobs;
mod join_tokens;
mod keda;
mod log_times;
mod login;
mod machine_certificates;
mod maintenance;
mod majority;
mod messages;
mod monitoring;
mod notices;
mod notifications;
mod operations;
mod paused_readers;
mod pools;
mod prometheus;
mod queues;
mod reads;
mod released;
mod replay;
mod reservations;
mod rest;
mod results;
mod routes;
mod samples;
mod secrets;
mod service_commands;
mod services_bad_input;
mod services_faults;
mod services_rollouts;
mod services_score;
mod serving;
mod shims;
mod size;
mod slices;
mod slurm;
mod spot;
mod steps;
mod store;
mod systemd;
mod task_environment;
mod tls;
mod traces;
mod upgrade;
mod views;
mod watched_saves;
mod workdirs;
mod workers;

/// `full` if the long version was requested, otherwise `short`.
fn scaled(short: u64, full: u64) -> u64 {
    if std::env::var("MUSTER_SCALE").is_ok_and(|s| s == "full") { full } else { short }
}
