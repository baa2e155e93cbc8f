//! What `muster cluster secure` cannot close, because it depends on a setting or on a decision of the
//! operator.

use crate::queues::namespaces::preempting_others;
use crate::service::Service;
use muster_documents::SecuritySettingDoc;
use muster_model::access::grants::{FIRST_USER, Role};
use muster_model::time::Wall;
use muster_model::workers::worker::WorkerState;
use muster_node::membership::standing;
use muster_node::store::others_can_enter;
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use std::path::PathBuf;
use std::time::Duration;

/// Time limit for the answer of a member.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// Maximum number of workers that a next step names.
const NAMES_MAX: usize = 5;

fn open(name: &str, about: String, next: &str) -> SecuritySettingDoc {
    SecuritySettingDoc { name: name.to_owned(), about, next: next.to_owned() }
}

/// As in `1 worker runs` and `2 workers run`.
fn count(number: usize, one: &str, several: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { several })
}

/// As in `worker w1` and `workers w1, w2, w3, w4, w5 and 2 more`.
fn named(noun: &str, names: &[&str]) -> String {
    match names {
        [only] => format!("{noun} {only}"),
        _ if names.len() <= NAMES_MAX => format!("{noun}s {}", names.join(", ")),
        _ => format!("{noun}s {} and {} more", names[..NAMES_MAX].join(", "), names.len() - NAMES_MAX),
    }
}

impl Service {
    /// The open points, the most important ones first.
    pub(crate) async fn open_settings(&self) -> Vec<SecuritySettingDoc> {
        let unreadable = self.forward.read(|state| self.secrets.unreadable(state));
        let mut found = self.forward.read(|state| in_state(state, unreadable, Wall(wall_ms())));
        let with_key = self.with_recovery_key().await;
        if !with_key.is_empty() {
            let about = format!("it is beside the data that it protects, on member {}", with_key.join(", "));
            found.insert(
                0,
                open("recovery-key-file", about, "move DIR/recovery-key to a place outside the cluster"),
            );
        }
        if let Some(dir) = self.open_store().await {
            let about = "other users of a machine, so isolated tasks too, can read the logs of all teams";
            let next = format!("chmod o-rwx {}", dir.display());
            found.push(open("store", about.to_owned(), &next));
        }
        found.extend(self.forward.read(|state| self.between_teams(state)));
        let limits = self.guard.limits().too_high();
        if !limits.is_empty() {
            let about = format!("{} in [limits] stops no client", limits.join(", "));
            found.push(open("limits", about, "lower it on all members, or remove it for the default"));
        }
        found
    }

    /// What users can take from each other.
    fn between_teams(&self, state: &State) -> Vec<SecuritySettingDoc> {
        let mut found = Vec::new();
        let queues = preempting_others(state);
        if !queues.is_empty() {
            let about =
                format!("any priority in {} preempts jobs of other namespaces", named("queue", &queues));
            found.push(open("priorities", about, "muster namespace set NAME --preempt-across off"));
        }
        if state.has_budget_or_quota() && state.jobs_create_queues(self.creates_queues) {
            let about = "jobs can create queues, which have no budget and no limits".to_owned();
            found.push(open("new-queues", about, "muster queue set --all --create off"));
        }
        found
    }

    /// The directory of the store, if every user of this machine can enter it.
    async fn open_store(&self) -> Option<PathBuf> {
        let dir = PathBuf::from(self.store.url().strip_prefix("file://")?);
        // A file system that hangs must not delay the answer.
        let looked = tokio::task::spawn_blocking(move || others_can_enter(&dir).then_some(dir));
        tokio::time::timeout(ANSWER_WITHIN, looked).await.ok()?.ok()?
    }

    /// The members whose data directory still has the recovery key.
    async fn with_recovery_key(&self) -> Vec<String> {
        let members = self.forward.node().status().borrow().members.clone();
        let asked = members.iter().map(async |member| {
            let has_key = if member.id == self.forward.member() {
                self.shared_secret.has_recovery_key()
            } else {
                let standing = standing::ask(self.forward.peers(), member, ANSWER_WITHIN).await;
                standing.is_some_and(|standing| standing.has_recovery_key)
            };
            has_key.then(|| member.id.to_string())
        });
        futures::future::join_all(asked).await.into_iter().flatten().collect()
    }
}

/// The open points that follow from the state. `unreadable`: the number of secrets without a key.
fn in_state(state: &State, unreadable: usize, now: Wall) -> Vec<SecuritySettingDoc> {
    let mut found = Vec::new();
    let workers = state.workers().filter(|worker| worker.state != WorkerState::Lost);
    let shared =
        workers.filter(|worker| worker.spec.task_isolation().0 == "none" && worker.tenancy.is_none());
    let shared: Vec<&str> = shared.map(|worker| worker.spec.name.as_str()).collect();
    if !shared.is_empty() {
        let about = format!(
            "{} all tasks as one user, so they can read each other's secrets",
            count(shared.len(), "worker runs", "workers run")
        );
        let next = format!("run {} as root, with worker.isolation = \"sandbox\"", named("worker", &shared));
        found.push(open("isolation", about, &next));
    }
    if unreadable > 0 {
        let about = format!("{} lost with the recovery key", count(unreadable, "secret was", "secrets were"));
        found.push(open("secrets", about, "set them again: `muster secret list` names them"));
    }
    let access = state.access();
    let is_admin = |user: &str| access.grants_of(user).iter().any(|grant| grant.covers(Role::Admin, None));
    let has_other = access
        .tokens()
        .values()
        .any(|token| token.user != FIRST_USER && token.expires.is_none() && is_admin(&token.user));
    if state.has_first_token() && is_admin(FIRST_USER) && has_other {
        let about =
            "other admins exist, but the token of the first user is still valid; a member's own context has \
                     it, so first give backups and playbooks another one"
                .to_owned();
        found.push(open("first-user", about, "muster user remove admin"));
    }
    let replaced = state.secret_replaced().tick;
    let tokens = access.tokens().iter();
    let older =
        tokens.filter(|(id, token)| token.created.tick < replaced && !access.has_expired(id, now)).count();
    if older > 0 {
        let about = format!(
            "{} older than the secret of the cluster, so a thief can know them",
            count(older, "token of a user is", "tokens of users are")
        );
        found.push(open("user-tokens", about, "create new ones, and revoke the old ones: muster token list"));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::access::grants::{AccessChange, Grant};
    use muster_model::access::identity::{Authority, IdentityChange};
    use muster_model::access::secret::SecretsKey;
    use muster_model::command::{Command, Request};
    use muster_model::time::{Stamp, Tick};
    use muster_model::workers::worker::{Incarnation, WorkerSpec};
    use muster_state::Entry;

    #[test]
    fn open_settings_follow_from_the_state() {
        let mut state = State::new();
        let mut index = 0;
        let mut apply = |state: &mut State, command: Command| {
            index += 1;
            let stamp = Stamp { tick: Tick(index), wall: Wall(index as i64) };
            state.apply(Entry { index, stamp, command: &command });
        };
        let names = |state: &State, unreadable: usize| {
            let found = in_state(state, unreadable, Wall(100));
            found.into_iter().map(|setting| setting.name).collect::<Vec<_>>()
        };
        assert_eq!(names(&state, 0), [""; 0]);
        for (name, isolation) in [("w1", "cgroup2 none as configured"), ("w2", "cgroup2 sandbox")] {
            let spec = WorkerSpec {
                name: name.to_owned(),
                isolation: isolation.to_owned(),
                ..WorkerSpec::default()
            };
            let incarnation = Incarnation(format!("{name}-boot"));
            apply(&mut state, Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
        }
        let request = Request { id: "r".to_owned(), user: FIRST_USER.to_owned() };
        let add = AccessChange::AddToken {
            id: "t1".to_owned(),
            user: "ann".to_owned(),
            grant: Grant::everywhere(Role::Admin),
            hash: [1; 32],
            ttl_ms: None,
        };
        apply(&mut state, Command::ChangeAccess { request, change: Box::new(add) });
        assert_eq!(names(&state, 2), ["isolation", "secrets", "first-user"]);
        let about = &in_state(&state, 2, Wall(100))[0].about;
        assert!(about.starts_with("1 worker runs all tasks"), "{about}");
        let next = &in_state(&state, 2, Wall(100))[0].next;
        assert_eq!(next, "run worker w1 as root, with worker.isolation = \"sandbox\"");
        assert_eq!(named("worker", &["w"; 7]), "workers w, w, w, w, w and 2 more");
        let authority = Box::new(Authority { certificate: vec![1], ..Authority::default() });
        for change in [
            IdentityChange::CreateAuthority(authority.clone()),
            IdentityChange::ReplaceSecret { id: "a".to_owned(), authority, secrets: SecretsKey::default() },
        ] {
            apply(&mut state, Command::ChangeIdentity { request: None, change });
        }
        assert_eq!(names(&state, 0), ["isolation", "first-user", "user-tokens"]);
        apply(&mut state, Command::Restored);
        assert!(state.shared_secret().is_none());
        assert!(names(&state, 0).contains(&"user-tokens".to_owned()), "a restore keeps the tokens");
    }
}
