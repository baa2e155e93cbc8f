//! The values of the secrets of an attempt, for the worker that starts it. They are those of this moment.

use super::{Secrets, missing};
use futures::future::try_join_all;
use muster_model::access::secret::{SecretId, SecretValue};
use muster_model::ids::{IndexRef, Token};
use muster_model::reply::Rejection;
use muster_model::services::access::{AUTHORITY_VARIABLE, KEY_VARIABLE};
use muster_node::error::ApiError;
use muster_node::secret_source::{SecretsConfig, SourceError};
use muster_state::State;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// How long a program that fails is run again. The third failed start of a task is its last one, so without
/// this, each restart of Vault would fail all tasks that start meanwhile.
const PATIENCE: Duration = Duration::from_secs(20);
/// Pause before the next run.
const PAUSE: Duration = Duration::from_secs(1);

impl Secrets {
    /// The names and values for the attempt with this fencing token. `worker` is the name of the worker that
    /// asks.
    ///
    /// # Errors
    /// The attempt is not granted to this worker, a secret does not exist any more or the program of the
    /// operator fails, or there is no leader.
    pub async fn of_attempt(
        &self,
        token: Token,
        worker: &str,
    ) -> Result<Vec<(String, SecretValue)>, ApiError> {
        self.forward.catch_up().await?;
        let found = self.forward.read(|state| {
            let at = index_of(state, token, worker)?;
            Some((at, granted(state, token, worker)?, given_names(state, at)?))
        });
        let (at, ids, names) = found.ok_or(Rejection::Fenced { token })?;
        let refusal = self.forward.read(|state| {
            let job = state.job(at.job)?;
            ids.iter().find_map(|id| state.refusal_of_secret(job, id))
        });
        if let Some((message, hint)) = refusal {
            return Err(ApiError::NoSecret { message, hint: hint.to_owned() });
        }
        // Programs may take a while, so they run at the same time.
        let values = try_join_all(ids.into_iter().map(|id| self.value(id))).await?;
        Ok(names.into_iter().zip(values).map(|(name, (_, value))| (name, value)).collect())
    }

    /// The variables with which the attempt calls the services of its job. Empty if it has none.
    #[must_use]
    pub fn for_services(&self, token: Token, worker: &str) -> Vec<(String, SecretValue)> {
        let job = self.forward.read(|state| {
            let job = state.job(index_of(state, token, worker)?.job)?;
            (!state.scope_of_job_key(job).is_empty()).then_some(job.id)
        });
        let key = job.map(|job| (KEY_VARIABLE, self.gate.secret().job_key(job)));
        let authority = job.and(self.authority.get()).map(|it| (AUTHORITY_VARIABLE, it.pem()));
        let both = key.into_iter().chain(authority);
        both.map(|(name, text)| (name.to_owned(), SecretValue::new(text.into_bytes()))).collect()
    }

    pub(crate) async fn value(&self, id: SecretId) -> Result<(String, SecretValue), ApiError> {
        let stored = self.forward.read(|state| {
            let secret = state.secrets().get(&id)?;
            Some(self.sealer(state).and_then(|sealer| sealer.value(&id, secret).ok()))
        });
        match stored {
            Some(Some(value)) => Ok((id.name, value)),
            None if self.source.has_command() => match printed(&self.source, &self.programs, &id).await {
                Ok(value) => Ok((id.name, value)),
                Err(error) => {
                    let SecretId { namespace, name } = &id;
                    tracing::error!(namespace, name, %error, "cannot read a secret; check secrets.command");
                    let message = format!("secret {name:?} of namespace {namespace:?}: {error}");
                    let hint = "run the command on the member that its log names, with the variables \
                                MUSTER_NAMESPACE and MUSTER_SECRET";
                    Err(ApiError::NoSecret { message, hint: hint.to_owned() })
                }
            },
            stored => Err(missing(&id, None, stored.is_some())),
        }
    }
}

/// The value that the program of the operator prints. It runs when it gets one of the `turns`.
async fn printed(
    source: &SecretsConfig,
    turns: &Semaphore,
    id: &SecretId,
) -> Result<SecretValue, SourceError> {
    let mut end = None;
    loop {
        let turn = turns.acquire().await;
        let value = source.value(id).await;
        drop(turn);
        // The wait for the first turn does not count.
        let end = *end.get_or_insert_with(|| Instant::now() + PATIENCE);
        match value {
            Err(error) if error.may_pass() && Instant::now() < end => sleep(PAUSE).await,
            value => return value,
        }
    }
}

/// The index for which the worker with this name has the token.
fn index_of(state: &State, token: Token, worker: &str) -> Option<IndexRef> {
    state.index_granted(token, state.worker_named(worker)?.id)
}

/// The secrets of an attempt, or of a question to its servers. `None` if this worker does not have it.
fn granted(state: &State, token: Token, worker: &str) -> Option<Vec<SecretId>> {
    let at = index_of(state, token, worker)?;
    let spec = &state.job(at.job)?.spec;
    Some(state.secrets_of(&spec.queue, spec.common(spec.task(at.task)?)).collect())
}

/// The names under which the index gets these secrets.
fn given_names(state: &State, at: IndexRef) -> Option<Vec<String>> {
    let spec = &state.job(at.job)?.spec;
    Some(spec.common(spec.task(at.task)?).process.secrets.keys().cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, load};
    use muster_model::command::{Command, Placement, Request};
    use muster_model::ids::{JobId, TaskNo, WorkerId};
    use muster_model::jobs::placement::Seat;
    use muster_model::jobs::spec_bytes::SpecBytes;
    use muster_model::reply::Reply;
    use muster_model::time::Stamp;
    use muster_model::workers::worker::{Incarnation, WorkerSpec};
    use muster_state::Entry;

    #[tokio::test]
    async fn secret_command_that_fails_is_run_again() {
        let dir = tempfile::tempdir().expect("a directory");
        let flag = dir.path().join("flag").display().to_string();
        // The first run fails.
        let script = "test -e \"$0\" || { touch \"$0\"; exit 3; }; echo value";
        let command = ["/bin/sh", "-c", script, &flag].map(str::to_owned).to_vec();
        let source = SecretsConfig { command, ..SecretsConfig::default() };
        let id = SecretId { namespace: "vision".to_owned(), name: "HF_TOKEN".to_owned() };
        let value = printed(&source, &Semaphore::new(1), &id).await;
        assert_eq!(value.expect("the second run"), SecretValue::new(b"value".to_vec()));
    }

    #[test]
    fn secrets_stay_in_the_namespace_of_the_submission() {
        let file = b"tasks: {a: {run: x, secrets: [KEY]}}";
        let (_, mut checked) = load(file, Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
        let (state, task) = (State::new(), &mut checked.spec.commons[0]);
        let of_queue: Vec<SecretId> = state.secrets_of("default", task).collect();
        task.process.secrets_namespace = Some("vision".into());
        let of_submission: Vec<SecretId> = state.secrets_of("default", task).collect();
        let id = |namespace: &str| SecretId { namespace: namespace.to_owned(), name: "KEY".to_owned() };
        assert_eq!([of_queue, of_submission], [vec![id("default")], vec![id("vision")]]);
    }

    #[test]
    fn secrets_are_only_for_the_worker_of_the_attempt() {
        let mut state = State::new();
        let mut index = 0;
        let mut apply = |state: &mut State, command: &Command| {
            index += 1;
            state.apply(Entry { index, stamp: Stamp::default(), command }).reply
        };
        for name in ["w1", "w2"] {
            let spec = WorkerSpec { name: name.to_owned(), cpu_milli: 8_000, ..WorkerSpec::default() };
            let incarnation = Incarnation(format!("{name}-boot"));
            apply(&mut state, &Command::Register { spec: Box::new(spec), incarnation, held: Vec::new() });
        }
        let file = b"tasks: {a: {run: x, secrets: {HF_TOKEN: env, b: file}}}";
        let (_, checked) = load(file, Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
        let submit = Command::Submit {
            request: Request { id: "r".to_owned(), user: "ann".to_owned() },
            spec: SpecBytes::encode(&checked.spec),
            parts: 0,
            forecast_micro_usd: None,
        };
        apply(&mut state, &submit);
        let at = IndexRef::new(JobId(1), TaskNo(0), 0);
        let seat = Seat { worker: WorkerId(1), devices: Vec::new() };
        let plan = Command::ApplyPlan { placements: vec![Placement::single(at, seat)] };
        let accepted = match apply(&mut state, &plan) {
            Reply::Placed { accepted, .. } => accepted,
            other => panic!("{other:?}"),
        };

        let names = |worker: &str, token: Token| -> Option<Vec<String>> {
            granted(&state, token, worker).map(|ids| ids.into_iter().map(|id| id.name).collect())
        };
        assert_eq!(names("w1", accepted[0]), Some(vec!["HF_TOKEN".to_owned(), "b".to_owned()]));
        assert_eq!(
            [names("w2", accepted[0]), names("w3", accepted[0]), names("w1", Token(0))],
            [None, None, None]
        );
    }
}
