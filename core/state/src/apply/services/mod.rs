//! The commands that change services and their routes.

mod deploy;
pub(super) mod replica;
mod routing;
mod service;
