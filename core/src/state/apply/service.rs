//! Changes of services.

use super::{Answer, Apply};
use crate::command::Report;
use crate::model::service::{Health, ServiceChange, ServiceId};
use crate::model::service_rows::ServiceFault;
use crate::reply::Rejection;

impl Apply<'_> {
    pub(super) fn change_service(&mut self, id: &ServiceId, _change: &ServiceChange) -> Answer {
        Err(Rejection::Service(ServiceFault::Unknown(id.clone())))
    }

    pub(super) fn note_health(&mut self, _report: &Report, _health: &Health) {}
}
