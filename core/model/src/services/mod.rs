//! The data types of services and their routes.

pub mod access;
pub mod capture_loss;
pub mod replica_stop;
pub mod route;
pub mod service;
pub mod service_rows;
