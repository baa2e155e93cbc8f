//! What verbs share for services and their routes.

pub mod stuck;
