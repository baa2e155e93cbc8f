//! The documents about services and their routes.

pub mod gateway;
pub mod route;
pub mod service;
