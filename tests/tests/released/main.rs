//! The interface of the last release: every verb, option, environment variable, configuration key,
//! route, response field, error code, job-file field, metric and protobuf field still works.
//! Additions and aliases are allowed.
//!
//! `tests/released/COMMIT/interface/` has the interface as data. Each file here checks one part of it.

mod change;
mod cli;
mod config;
mod environment;
mod error_codes;
mod job_schema;
mod metrics;
mod openapi;
mod program;
mod protobuf;
mod release;
mod schema;
mod source;
