//! The subject of a worker's token and certificate: `NAME[@POOL][:N]`. Names of workers and pools
//! contain neither `@` nor `:`.

use std::fmt;

/// The worker that has some credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerSubject {
    pub name: String,
    /// The only pool of which the worker can be. `None` for all.
    pub pool: Option<String>,
    /// How often credentials of this worker had been revoked before.
    pub revocations: u32,
}

impl WorkerSubject {
    /// Parses the subject of a verified token.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let (rest, revocations) = match text.rsplit_once(':') {
            Some((rest, number)) => (rest, number.parse().unwrap_or_default()),
            None => (text, 0),
        };
        let (name, pool) = match rest.split_once('@') {
            Some((name, pool)) => (name, Some(pool.to_owned())),
            None => (rest, None),
        };
        Self { name: name.to_owned(), pool, revocations }
    }
}

impl fmt::Display for WorkerSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        if let Some(pool) = &self.pool {
            write!(f, "@{pool}")?;
        }
        if self.revocations > 0 { write!(f, ":{}", self.revocations) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_subject_is_read_as_written_and_plain_for_released_tokens() {
        for (text, pool, revocations) in [
            ("gpu.rack-1", None, 0),
            ("w1@spot", Some("spot"), 0),
            ("w1:2", None, 2),
            ("w1@spot:2", Some("spot"), 2),
        ] {
            let subject = WorkerSubject::parse(text);
            assert_eq!((subject.pool.as_deref(), subject.revocations), (pool, revocations), "{text}");
            assert_eq!(subject.to_string(), text);
        }
    }
}
