//! Decisions about services, and the table of gateways.

pub mod routes;
