//! The secrets of an attempt. The worker asks a member for the values when the attempt starts ([`Source`]),
//! and the task gets them as variables and as files in memory. The worker writes them to no disk, and
//! masks them in the output of the task before that leaves the machine ([`masking`]).
//!
//! The order of an attempt only has the names.

mod files;
pub mod masking;
mod source;

pub(crate) use files::place;
pub use files::{DIR_VARIABLE, remove, root_of};
pub use source::Source;

use muster_isolation::Account;
use muster_model::access::secret::{SecretUse, SecretValue};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::cause_kind::Unstarted;
use muster_model::jobs::limits::ENV_STRING_BYTES;
use muster_model::services::access::{AUTHORITY_VARIABLE, KEY_VARIABLE};
use muster_model::workers::instruction::LaunchOrder;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The names and values of secrets.
pub type Values = Vec<(String, SecretValue)>;

/// What a task gets instead of the names of its secrets.
#[derive(Default)]
pub struct Given {
    /// Those that are variables.
    pub env: Vec<(String, String)>,
    /// The directory with the files. `None` if there are none.
    pub dir: Option<PathBuf>,
}

/// Whether the worker has to ask a member before the attempt starts.
#[must_use]
pub fn are_needed(order: &LaunchOrder) -> bool {
    order.has_service_key || !order.process.secrets.is_empty()
}

/// Gives a task its secrets.  `root`: the directory of the attempt.
/// `account`: its user, or `None` for that of the worker.
///
/// # Errors
/// A value cannot be a variable, or there is no memory for the files. The message has no value.
pub fn give(
    uses: &BTreeMap<String, SecretUse>,
    values: Values,
    root: &Path,
    account: Option<&Account>,
) -> Result<Given, Unstarted> {
    let (mut env, mut files) = (Vec::new(), Values::new());
    for (name, how) in uses {
        let value = values.iter().find(|(other, _)| other == name);
        let (_, value) = value
            .ok_or_else(|| CauseKind::Launch.because(format!("the member did not send secret {name:?}")))?;
        match how {
            SecretUse::Variable => {
                env.push((name.to_owned(), text(name, value).map_err(|why| CauseKind::Launch.because(why))?))
            }
            SecretUse::File => files.push((name.to_owned(), value.clone())),
            SecretUse::Login => {}
        }
    }
    for (name, value) in
        values.iter().filter(|(name, _)| [KEY_VARIABLE, AUTHORITY_VARIABLE].contains(&&**name))
    {
        env.push((name.clone(), text(name, value).map_err(|why| CauseKind::Launch.because(why))?));
    }
    let dir = if files.is_empty() { None } else { Some(files::place(root, &files, account)?) };
    Ok(Given { env, dir })
}

/// The value of a variable.
fn text(name: &str, value: &SecretValue) -> Result<String, String> {
    let text = std::str::from_utf8(value.bytes()).ok().filter(|text| !text.contains('\0'));
    let fault = match text {
        Some(text) if name.len() + 1 + text.len() <= ENV_STRING_BYTES => return Ok(text.to_owned()),
        Some(_) => "it has more than 128 KiB",
        None => "it is no text",
    };
    Err(format!("secret {name:?} cannot be a variable, because {fault}; use its file: secrets: [{name}]"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &str) -> BTreeMap<String, SecretUse> {
        let of = |name: &str| {
            name.strip_prefix("env:")
                .map_or((name.into(), SecretUse::File), |name| (name.into(), SecretUse::Variable))
        };
        names.split(',').map(of).collect()
    }

    fn values(values: &[(&str, &[u8])]) -> Values {
        values.iter().map(|(name, value)| ((*name).to_owned(), SecretValue::new(value.to_vec()))).collect()
    }

    #[test]
    fn task_gets_files_and_variables() {
        let top = tempfile::tempdir().unwrap();
        let both = values(&[("HF_TOKEN", b"canary"), ("key.pem", b"\xff\0")]);

        let given = give(&names("key.pem,env:HF_TOKEN"), both, top.path(), None).unwrap();
        let expected = [("HF_TOKEN", "canary")];
        assert_eq!(given.env, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let dir = given.dir.unwrap();
        assert_eq!(std::fs::read(dir.join("key.pem")).unwrap(), b"\xff\0");
        assert!(!dir.join("HF_TOKEN").exists());
        remove(top.path()).unwrap();
        assert!(!dir.exists());
    }

    #[test]
    fn value_that_cannot_be_a_variable_is_not_in_the_error() {
        let top = tempfile::tempdir().unwrap();
        let long = [&b"canary"[..], &[b'x'; ENV_STRING_BYTES]].concat();
        for (value, reason) in [(&b"canary\0"[..], "no text"), (b"canary\xff", "no text"), (&long, "128 KiB")]
        {
            let given = give(&names("env:K"), values(&[("K", value)]), top.path(), None);
            let error = given.err().unwrap();
            assert!(error.detail.contains(reason) && !error.detail.contains("canary"), "{error}");
        }
        let missing = give(&names("env:K"), Values::new(), top.path(), None);
        assert_eq!(missing.err().unwrap().detail, "the member did not send secret \"K\"");
    }
}
