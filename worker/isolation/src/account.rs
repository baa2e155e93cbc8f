//! The Unix user of an attempt: one for each job, or an account of the machine.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::path::PathBuf;

use nix::unistd::{Gid, Group, User, getgrouplist};

/// IDs below this one belong to the system.
const FIRST_PERSON: u32 = 1_000;
/// Stands for all users, and for an account with the name of the user.
const ANY: &str = "*";

/// The user IDs of jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    pub first: u32,
    pub count: u32,
}

impl Range {
    /// Parses `FIRST-LAST`. `None` if this is no range, or if it contains reserved IDs.
    pub fn parse(text: &str) -> Option<Self> {
        let (first, last) = text.split_once('-')?;
        let (first, last): (u32, u32) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
        // The highest ID means "no user".
        let is_allowed = first >= FIRST_PERSON && first <= last && last < u32::MAX;
        is_allowed.then(|| Self { first, count: last - first + 1 })
    }

    /// The user of a job. It is the same on all workers with this range, so that the attempts of a job
    /// can share files. The first ID is left out, because it is that of the group of all jobs.
    pub fn of_job(self, job: u64) -> u32 {
        // The remainder is smaller than the count.
        let place = job.saturating_sub(1).checked_rem(u64::from(self.count.saturating_sub(1)));
        self.first + place.map_or(0, |place| place as u32 + 1)
    }
}

/// The user of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
    /// Supplementary groups.
    pub groups: Vec<u32>,
    /// The home directory. `None` for a user that exists only for its job.
    pub home: Option<PathBuf>,
    pub shell: String,
}

/// Reasons why an attempt has no user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccountError {
    #[error("this worker has no account \"{0}\", which isolation.accounts names")]
    Missing(String),
    #[error("the account \"{0}\" is reserved for the system")]
    Reserved(String),
    #[error("cannot read the account \"{name}\": {error}")]
    Unreadable { name: String, error: String },
    #[error("isolation.groups names \"{0}\", which this worker lacks or which is the group of root")]
    Group(String),
}

/// The ID of an entry of `isolation.groups`, which is a name or a number.
pub(crate) fn group(name: &str) -> Result<u32, AccountError> {
    let named = || Group::from_name(name).ok().flatten().map(|group| group.gid.as_raw());
    let gid = name.parse::<u32>().ok().or_else(named);
    gid.filter(|gid| (1..u32::MAX).contains(gid)).ok_or_else(|| AccountError::Group(name.to_owned()))
}

impl Account {
    /// The user that only this job has.
    pub(crate) fn of_job(range: Range, job: u64) -> Self {
        let uid = range.of_job(job);
        Self {
            name: format!("muster-{job}"),
            uid,
            gid: uid,
            groups: vec![uid],
            home: None,
            shell: "/bin/sh".to_owned(),
        }
    }

    /// The account that `accounts` names for the jobs of `user`. `None` if it names none.
    ///
    /// # Errors
    /// The account does not exist or is reserved.
    pub(crate) fn of_user(
        accounts: &BTreeMap<String, String>,
        user: &str,
    ) -> Result<Option<Self>, AccountError> {
        let Some(account) = accounts.get(user).or_else(|| accounts.get(ANY)) else { return Ok(None) };
        let is_any = account == ANY;
        let name = if is_any { user } else { account.as_str() };
        let unreadable = |error: String| AccountError::Unreadable { name: name.to_owned(), error };
        let found = User::from_name(name).map_err(|error| unreadable(error.to_string()))?;
        let found = found.ok_or_else(|| AccountError::Missing(name.to_owned())).and_then(|found| match found
            .uid
            .as_raw()
        {
            ..FIRST_PERSON => Err(AccountError::Reserved(name.to_owned())),
            _ => Ok(found),
        });
        let found = match found {
            Ok(found) => found,
            // Not every user has an account on each machine.
            Err(_) if is_any => return Ok(None),
            Err(error) => return Err(error),
        };
        let groups = CString::new(name).map_err(|error| unreadable(error.to_string()))?;
        let groups = getgrouplist(&groups, found.gid).map_err(|error| unreadable(error.to_string()))?;
        // The group of root has rights on many files.
        let groups = groups.into_iter().map(Gid::as_raw).filter(|gid| *gid != 0).collect();
        Ok(Some(Self {
            name: found.name,
            uid: found.uid.as_raw(),
            gid: found.gid.as_raw(),
            groups,
            home: Some(found.dir),
            shell: found.shell.display().to_string(),
        }))
    }

    /// The accounts that tasks cannot use on this machine.
    pub(crate) fn faults(accounts: &BTreeMap<String, String>) -> Vec<AccountError> {
        let named = accounts.iter().filter(|(_, account)| *account != ANY);
        named.filter_map(|(user, _)| Self::of_user(accounts, user).err()).collect()
    }

    /// The line of this user in `/etc/passwd`.
    pub(crate) fn line(&self, home: &str) -> String {
        format!("{}:x:{}:{}::{home}:{}\n", self.name, self.uid, self.gid, self.shell)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_users_are_in_the_configured_range() {
        let range = Range::parse("2000-2009").unwrap();
        assert_eq!([0, 9, 10, u64::MAX].map(|job| range.of_job(job)), [2001, 2009, 2001, 2006]);
        assert_eq!(Range::parse("2000-2000").unwrap().of_job(7), 2000);
        for bad in ["", "2000", "999-2000", "3000-2000", "5000-4294967295", "a-b"] {
            assert_eq!(Range::parse(bad), None, "{bad}");
        }
        let account = Account::of_job(range, 7);
        assert_eq!(account.line("/h"), "muster-7:x:2007:2007::/h:/bin/sh\n");
    }

    #[test]
    fn accounts_of_the_system_are_never_used() {
        let accounts = |user: &str, account: &str| BTreeMap::from([(user.to_owned(), account.to_owned())]);
        let reserved = Err(AccountError::Reserved("root".into()));
        assert_eq!(Account::of_user(&accounts("*", "*"), "root"), Ok(None));
        assert_eq!(Account::of_user(&accounts("ann", "root"), "ann"), reserved);
        assert_eq!(Account::of_user(&accounts("ann", "root"), "bob"), Ok(None));
        let missing = "no-such-account";
        assert_eq!(Account::of_user(&accounts("*", "*"), missing), Ok(None));
        let expected = Err(AccountError::Missing(missing.into()));
        assert_eq!(Account::of_user(&accounts("ann", missing), "ann"), expected);
        assert_eq!(Account::faults(&accounts("ann", missing)), [AccountError::Missing(missing.into())]);
        assert_eq!(Account::faults(&accounts("*", "root")), [AccountError::Reserved("root".into())]);
        assert_eq!(Account::faults(&accounts("*", "*")), []);
    }
}
