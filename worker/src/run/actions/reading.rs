//! Copies logs to the store while an attempt runs, and serves log readers.

use super::{ActionRunner, Internal};
use crate::logs_upload::AttemptLogs;
use crate::run::attempt::{Local, Phase, read_kept};
use crate::session::Outbox;
use crate::{last_boot, logs, usage};
use muster_host::clock::boot_ms;
use muster_model::training::evidence::STACKS_BIT;
use muster_proto::supervise;
use muster_proto::worker::LogRequest;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Minimum age (ms) of an attempt whose logs are copied. Most attempts end earlier.
const YOUNG_MS: u64 = 4_000;

impl ActionRunner {
    /// Copies the logs of the attempts that have reached this age, one round at a time.
    pub fn upload_running(&mut self) {
        let old = boot_ms().saturating_sub(YOUNG_MS);
        let runs = |local: &&Local| {
            matches!(local.phase, Phase::Launched) && local.started.is_some_and(|at| at <= old)
        };
        let logs: Vec<_> = self.attempts.values().filter(runs).map(|local| local.logs.clone()).collect();
        if self.uploading || logs.is_empty() {
            return;
        }
        self.uploading = true;
        let (store, internal) = (self.store.clone(), self.internal.clone());
        tokio::spawn(async move {
            for logs in logs {
                // The next round tries again. It only starts after the end of this one is reported.
                let _ = supervise::caught("log_upload", logs.upload_running(&store)).await;
            }
            let _ = internal.send(Internal::Uploaded);
        });
    }

    /// Copies the logs that grow too fast to wait for the next round.
    pub fn upload_pressing(&self) {
        let launched = self.attempts.values().filter(|local| matches!(local.phase, Phase::Launched));
        let all: Vec<_> = launched.map(|local| local.logs.clone()).collect();
        if all.is_empty() {
            return;
        }
        let store = self.store.clone();
        // Unsupervised: it is one look, which the next one repeats.
        tokio::spawn(async move {
            let pressing = all.iter().filter(|logs| logs.is_pressing());
            let uploads = pressing.map(|logs| supervise::caught("log_upload", logs.upload_pressing(&store)));
            futures::future::join_all(uploads.collect::<Vec<_>>()).await;
        });
    }

    /// Notes the logs of the attempts that the last boot of the machine has ended. Nothing else is
    /// known about them any more.
    pub(super) fn note_logs_of_last_boot(&self) {
        for (token, attempt) in last_boot::unfinished(self.journal.last_records()) {
            let Ok((kept, more)) = read_kept(attempt) else { continue };
            let whose = (kept.at, kept.number, kept.rank);
            let dirs = self.preparer.dirs.of(token);
            let logs = AttemptLogs::new(whose, &dirs, self.preparer.log_cap, more.has_whole_logs);
            let has_metrics = usage::has_metrics(&dirs.root);
            if has_metrics {
                usage::unsent::note(&dirs.root, &[]);
            }
            if has_metrics || !logs.is_empty() {
                logs.note(whose);
            }
        }
    }

    /// Sends the logs that an earlier agent could not send. The argument has all attempts with
    /// directories.
    pub(super) fn resume_logs(&mut self, tokens: &[u64]) {
        for token in tokens.iter().copied() {
            let Some(logs) = AttemptLogs::unsent(&self.preparer.dirs.of(token), self.preparer.log_cap) else {
                continue;
            };
            let logs = Arc::new(logs);
            self.unsent_logs.insert(token, logs.clone());
            let (store, internal) = (self.store.clone(), self.internal.clone());
            tokio::spawn(async move {
                // After a panic the logs stay on disk, and count as unsent.
                if supervise::caught("log_upload", logs.resend(&store)).await.is_ok() {
                    let _ = internal.send(Internal::LogsSent { token });
                }
            });
        }
    }

    /// Starts or cancels a log reader.
    pub fn log_requested(&mut self, request: LogRequest, outbox: &Outbox) {
        let key = (request.token, request.id);
        if request.cancel {
            if let Some(reader) = self.readers.get(&key) {
                reader.cancel();
            }
            return;
        }
        if request.token & STACKS_BIT != 0 {
            self.stacks_requested(&request, outbox);
            return;
        }
        let local = self.attempts.get(&request.token).map(|local| (local.logs.clone(), local.ended.clone()));
        // The logs of a forgotten attempt are complete.
        let unsent = || {
            let ended = CancellationToken::new();
            ended.cancel();
            self.unsent_logs.get(&request.token).map(|logs| (logs.clone(), ended))
        };
        let Some((logs, ended)) = local.or_else(unsent) else {
            outbox.send(logs::absent(&request));
            return;
        };
        let cancelled = CancellationToken::new();
        self.readers.insert(key, cancelled.clone());
        let file = logs.file(request.stderr).clone();
        let (out, internal) = (outbox.logs.clone(), self.internal.clone());
        // Unsupervised: it serves one reader.
        tokio::spawn(async move {
            logs::serve(request, file, ended, cancelled, out).await;
            let _ = internal.send(Internal::LogServed { id: key.1, token: key.0 });
        });
    }

    /// Cancels all log readers, which have lost their session.
    pub fn session_lost(&mut self) {
        self.readers.values().for_each(CancellationToken::cancel);
    }

    /// Whether the logs of the attempt are being read, or are not in the store yet.
    pub(super) fn is_read(&self, token: u64) -> bool {
        self.unsent_logs.contains_key(&token)
            || self.readers.range((token, 0)..=(token, u64::MAX)).next().is_some()
    }
}
