//! Collects the errors in the settings of one task.

use crate::error::{SpecCode, SpecError};

pub(crate) struct Faults {
    pub(crate) path: String,
    pub(crate) list: Vec<SpecError>,
}

impl Faults {
    pub(crate) fn push(&mut self, code: SpecCode, field: &str, message: String) {
        self.list.push(SpecError::at(code, format!("{}.{field}", self.path), message));
    }

    pub(crate) fn push_with(&mut self, code: SpecCode, field: &str, message: String, hint: &str) {
        self.list.push(SpecError::at(code, format!("{}.{field}", self.path), message).hint(hint));
    }
}
