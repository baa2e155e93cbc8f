//! The field `timeout`: a maximum run time, or `forever` for a task without an end.

use crate::value::duration;
use muster_model::jobs::job_spec::FOREVER;
use muster_model::values::duration::Millis;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// `timeout` as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeoutFile {
    After(Millis),
    /// The task runs until a user stops it, as a notebook or a server does.
    Forever,
}

impl TimeoutFile {
    /// Parses a duration or `forever`.
    ///
    /// # Errors
    /// The text is neither.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.trim() == FOREVER { Ok(Self::Forever) } else { duration(text).map(Self::After) }
    }

    /// The maximum run time in milliseconds. `None` for a task without an end.
    #[must_use]
    pub fn ms(self) -> Option<u64> {
        match self {
            Self::After(time) => Some(time.get()),
            Self::Forever => None,
        }
    }
}

impl Serialize for TimeoutFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::After(time) => time.serialize(serializer),
            Self::Forever => serializer.serialize_str(FOREVER),
        }
    }
}

impl<'de> Deserialize<'de> for TimeoutFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        muster_model::values::scalar::read(
            deserializer,
            "a duration with its unit, such as `30s` or `2h`",
            Self::parse,
        )
    }
}
