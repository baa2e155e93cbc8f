//! Job definitions: `change` has what users do with them, `views` their documents, `firings` the loop in
//! which the leader submits their runs, and `hooks` the calls of webhooks.

mod change;
pub mod firings;
mod hooks;
mod missed;
mod refused;
mod views;

pub use change::Manual;
pub use hooks::HookCall;
pub use refused::CheckedDefinitions;

use crate::access::rights;
use crate::jobs::enter::may_enter_runs_of;
use muster_calls::Need;
use muster_model::access::grants::Role;
use muster_model::access::owner::ObjectKind;
use muster_model::automation::definition::{
    Definition, DefinitionFault, DefinitionId, DefinitionVersion, Owner,
};
use muster_node::error::ApiError;
use muster_security::access::{Forbidden, call};
use muster_state::State;

/// A definition as a user names it.
#[derive(Debug, Clone)]
pub struct Named {
    /// `nightly`, `nightly@3`, or one of them after an `@`.
    pub name: String,
    /// Empty for the only namespace in which the caller sees the name.
    pub namespace: String,
}

impl Named {
    fn parts(&self) -> (&str, Option<&str>) {
        let name = self.name.strip_prefix('@').unwrap_or(&self.name);
        name.split_once('@').map_or((name, None), |(name, version)| (name, Some(version)))
    }

    /// The definition, if the caller may make the current call for it.
    fn head<'a>(&self, state: &'a State) -> Result<(&'a DefinitionId, &'a Definition), ApiError> {
        let name = self.parts().0;
        let mut found = state.definitions().heads().iter().filter(|(id, _)| {
            id.name == name
                && (self.namespace.is_empty() || id.namespace == self.namespace)
                && call::sees(&id.namespace)
        });
        let (id, head) = found.next().ok_or_else(|| DefinitionFault::Unknown(name.to_owned()))?;
        if let Some((other, _)) = found.next() {
            let message = format!(
                "namespaces {} and {} both have a definition {name:?}",
                id.namespace, other.namespace
            );
            let hint = format!("choose one with --namespace {}", id.namespace);
            return Err(DefinitionFault::invalid(message, hint).into());
        }
        if !call::may(&id.namespace) {
            let needed = Need::role(Role::Submitter).in_namespace(&id.namespace);
            return Err(ApiError::Forbidden(Forbidden::current(needed)));
        }
        rights::check_call(state, &ObjectKind::StoredJob.of(&id.namespace, &id.name))?;
        Ok((id, head))
    }

    /// As [`Named::head`], for calls that concern all versions.
    fn whole<'a>(&self, state: &'a State) -> Result<(&'a DefinitionId, &'a Definition), ApiError> {
        if let (name, Some(version)) = self.parts() {
            let message = format!("this command concerns the whole definition, not version {version}");
            return Err(DefinitionFault::invalid(message, format!("write {name}")).into());
        }
        self.head(state)
    }

    /// The definition with the named version, or else the newest one.
    fn version<'a>(&self, state: &'a State) -> Result<Found<'a>, ApiError> {
        let (id, head) = self.head(state)?;
        let asked = self.parts().1.filter(|version| *version != "latest");
        let number = asked.map_or(Some(head.version), |text| text.parse().ok());
        let found = number.and_then(|number| Some((number, state.definitions().version(id, number)?)));
        let (number, version) = found.ok_or_else(|| {
            let oldest = state.definitions().versions(id).next().map_or(1, |(number, _)| number);
            let message = format!("definition {:?} has no version {:?}", id.name, asked.unwrap_or_default());
            DefinitionFault::invalid(message, format!("it has versions {oldest} to {}", head.version))
        })?;
        Ok(Found { id, head, number, version })
    }
}

/// A version of a definition.
struct Found<'a> {
    id: &'a DefinitionId,
    head: &'a Definition,
    number: u32,
    version: &'a DefinitionVersion,
}

impl Found<'_> {
    /// Checks that the caller may start a run. It is the caller's job, who can then read its workdir and variables.
    fn check_run(&self, state: &State) -> Result<(), ApiError> {
        let version = self.version;
        if may_enter_runs_of(state, self.id, version)
            || (version.workdir.is_none() && !muster_job_file::has_variables(&version.file))
        {
            return Ok(());
        }
        let name = &self.id.name;
        let message = format!(
            "{:?} has stored {name}@{}; only its owner and admins may use its workdir and its variables",
            version.user, self.number
        );
        let hint = format!(
            "submit your own copy; its owner can share the newest version: muster owner set stored-job:{name} \
             --users {}",
            call::caller().user
        );
        Err(rights::denied(message, hint))
    }
}

fn has_stored_role(state: &State, account: &str, role: Role, namespace: &str) -> bool {
    state.access().grants_of(account).iter().any(|grant| grant.covers(role, Some(namespace)))
}

/// The current caller, who may submit in the namespace. `user` is the name on its jobs.
fn caller_as_owner(state: &State, user: &str, namespace: &str) -> Owner {
    let account = call::current().map_or_else(|| user.to_owned(), |call| call.caller.user.clone());
    let author = super::notify::caller_as_author(state);
    // A role that was revoked during this call does not come from a login.
    let needed = if rights::is_contributor(namespace) { Role::Contributor } else { Role::Submitter };
    let has_role_of_login = !has_stored_role(state, &account, needed, namespace)
        && author.as_ref().is_none_or(|author| !author.of_login.is_empty());
    let is_contributor = rights::is_contributor(namespace);
    Owner {
        user: user.to_owned(),
        account,
        is_contributor,
        has_role_of_login,
        token: author.and_then(|author| author.token),
    }
}

/// The role of the runs: that of their owner now, but no more than at `job put`.
fn role_of(state: &State, owner: &Owner, namespace: &str) -> Role {
    let submits =
        owner.has_role_of_login || has_stored_role(state, &owner.account, Role::Submitter, namespace);
    if submits && !owner.is_contributor { Role::Submitter } else { Role::Contributor }
}

/// Why the cluster cannot submit jobs in the name of an owner, with the next step. `None` if it can.
fn owner_fault(state: &State, owner: &Owner, namespace: &str) -> Option<String> {
    let account = &owner.account;
    let fault = if !owner.has_role_of_login && !has_stored_role(state, account, Role::Contributor, namespace)
    {
        format!("the owner {account:?} was removed or is no submitter in namespace {namespace:?}")
    } else if state.access().is_revoked(owner.token.as_deref()) {
        format!("the token of the owner {account:?} was revoked")
    } else {
        return None;
    };
    Some(format!("{fault}; the user who runs `muster job put` next becomes the owner"))
}

#[cfg(test)]
mod tests {
    use super::owner_fault;
    use muster_model::automation::definition::Owner;
    use muster_state::store::State;

    #[test]
    fn owner_with_a_revoked_token_submits_nothing() {
        let (state, owner) = (State::new(), Owner { account: "admin".to_owned(), ..Owner::default() });
        assert_eq!(owner_fault(&state, &owner, "default"), None);
        let revoked = Owner { token: Some("t1".to_owned()), ..owner };
        assert!(owner_fault(&state, &revoked, "default").is_some_and(|fault| fault.contains("was revoked")));
    }
}
