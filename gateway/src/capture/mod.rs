//! `service.capture`. On the thread of a request, `sample` only copies bytes. `publish` has a task of its own,
//! which makes a `line` of each sample and sends them to the members. `losses` keeps what never arrives on record.

mod line;
mod losses;
mod publish;
mod sample;

pub(crate) use losses::CountsFile;
pub(crate) use publish::keep_publishing;
pub(crate) use sample::{Inbox, Sampler};
