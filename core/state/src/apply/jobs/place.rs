//! Applies the scheduler's plan, after another check of capacity, leases and states. Constraints
//! and scores are the scheduler's task and are not evaluated here.

use crate::apply::{Answer, Apply};
use crate::jobs::job::Phase;
use muster_model::command::Placement;
use muster_model::event::Event;
use muster_model::ids::Token;
use muster_model::jobs::attempt::{
    Attempt, AttemptState, Cause, RankState, STOP_SLACK_MS, StopReason, first_worker,
};
use muster_model::jobs::gang::Gang;
use muster_model::jobs::job::IndexState;
use muster_model::jobs::placement::{Seat, Share};
use muster_model::reply::Reply;
use muster_model::row_key::Key;
use muster_model::training::stall::AttemptFacts;
use muster_model::workers::resources::Resources;
use muster_model::workers::used_resources::Used;

impl Apply<'_> {
    pub(crate) fn apply_plan(&mut self, placements: &[Placement]) -> Answer {
        let mut accepted = Vec::with_capacity(placements.len());
        let mut refused = 0;
        let mut queues = self.state.queues.specs().has_limits().then(|| self.state.queue_tree());
        let mut rest = placements;
        while let Some(first) = rest.first() {
            let group = self.group_start(rest);
            let together = group.unwrap_or(&rest[..1]);
            rest = &rest[together.len()..];
            let is_possible = |placement: &Placement| {
                self.fits(placement)
                    && self.in_service(placement)
                    && self.reservations_admit(placement)
                    && self.reboots_admit(placement)
                    && self.owners_admit(placement)
                    && self.breakers_let_pass(placement)
            };
            let is_accepted = together.iter().all(is_possible)
                && match group {
                    Some(all) => self.takes_group(&mut queues, all),
                    None => self.may_start_alone(first.at) && self.takes_quota(&mut queues, first),
                };
            if is_accepted {
                for placement in together {
                    let token = self.grant(placement);
                    placement.seats.iter().for_each(|seat| self.claim_worker(seat.worker, placement.at.job));
                    self.mark_probes(placement, token);
                    accepted.push(token);
                }
                self.assign_endpoints(&accepted[accepted.len() - together.len()..], group.is_some());
                continue;
            }
            for placement in together {
                refused += 1;
                if self.state.jobs.contains_key(&placement.at.job) {
                    self.changes.reread(placement.at.job, placement.at.task);
                    placement.seats.iter().for_each(|seat| self.show_again(Key::Worker(seat.worker)));
                }
            }
        }
        self.reserve_further_workers(&accepted)?;
        Ok(Reply::Placed { accepted, refused })
    }

    /// The next submission must see what these attempts reserve beyond the forecasts of their jobs.
    fn reserve_further_workers(&mut self, placed: &[Token]) -> Answer {
        if self.state.ledger.budgets.is_empty() {
            return Ok(Reply::Done);
        }
        let mut attempts = placed.iter().filter_map(|token| self.state.attempt(*token));
        if attempts.any(|it| self.state.is_above_least_size(it)) {
            self.look_at_budgets()
        } else {
            Ok(Reply::Done)
        }
    }

    fn fits(&self, placement: &Placement) -> bool {
        let at = placement.at;
        let Some(job) = self.state.jobs.get(&at.job) else { return false };
        let Some(run) = job.tasks().get(at.task.0 as usize) else { return false };
        let task = &job.spec.tasks[at.task.0 as usize];
        let common = job.common(at.task);
        !job.held
            && !job.cancels(at.task)
            && !run.held
            && run.phase == Phase::Open
            && run.indices.state(at.index) == Some(IndexState::Pending)
            && run.indices.memory(at.index).is_none_or(|m| m.not_before <= self.stamp.tick)
            && task.max_running().is_none_or(|max| run.indices.count(IndexState::Live) < max)
            && common.takes_seats(placement.seats.len())
            && (job.notes.is_empty() || self.has_wanted_gpus(placement, &common.resources))
            && self.may_meet(placement, common.gang.is_some())
            && common.gang.as_deref().is_none_or(|gang| self.obeys_fabric(gang, &placement.seats))
            && placement.seats.iter().all(|seat| self.has_room(seat, &common.resources, false))
    }

    /// Whether the gang is in one tree, and its segments and its required level hold. The plan may be from before an import.
    fn obeys_fabric(&self, gang: &Gang, seats: &[Seat]) -> bool {
        let fabric = self.state.fabric();
        let spec = |seat: &Seat| self.state.workers.get(&seat.worker).map(|worker| &worker.spec);
        let is_whole =
            |segment: &[Seat]| is_one_domain(segment.iter().map(|it| fabric.segment_domain(spec(it)?)));
        let level = gang.require.as_deref().filter(|label| fabric.level_of_label(label).is_some());
        let roots = seats.iter().map(|it| Some(fabric.root_of(spec(it)?)));
        (!fabric.has_separate_trees() || is_one_domain(roots))
            && (gang.segment == 0 || seats.chunks(gang.segment as usize).all(is_whole))
            && level.is_none_or(|label| {
                is_one_domain(seats.iter().map(|it| fabric.label_value(spec(it)?, label)))
            })
    }

    /// Whether the seat fits on the worker in addition to its live attempts.
    pub(crate) fn has_room(&self, seat: &Seat, resources: &Resources, is_test: bool) -> bool {
        let Some(worker) = self.state.workers.get(&seat.worker) else { return false };
        let none = Used::default();
        let used = self.state.loads.get(&seat.worker).map_or(&none, |load| &load.used);
        (is_test || worker.takes_work()) && self.has_room_beside(seat, resources, used)
    }

    pub(crate) fn has_room_beside(&self, seat: &Seat, resources: &Resources, used: &Used) -> bool {
        let Some(worker) = self.state.workers.get(&seat.worker) else { return false };
        let shares_free = seat.devices.iter().enumerate().all(|(i, share)| {
            let device = worker.spec.devices.get(usize::from(share.device));
            let Some((request, device)) = resources.gpus.as_ref().zip(device) else { return false };
            share.milli == request.share_of(share.device, device.memory).milli
                && seat.devices[..i].iter().all(|other| other.device != share.device)
                && !device.absent
                && used.has_room(share, device.memory)
        });
        used.cpu_milli + resources.cpu_milli <= worker.spec.cpu_milli
            && used.memory + resources.memory <= worker.spec.memory
            && used.disk + resources.disk <= worker.spec.disk
            && seat.devices.len() as u32 == resources.gpu_count()
            && shares_free
    }

    /// The seat as granted, with the memory of its shares in bytes.
    pub(crate) fn granted(&self, seat: &Seat) -> Seat {
        let devices = self.state.workers.get(&seat.worker).map(|w| &w.spec.devices);
        let total = |s: &Share| devices.and_then(|d| d.get(usize::from(s.device))).map_or(0, |d| d.memory);
        Seat { worker: seat.worker, devices: seat.devices.iter().map(|s| s.of(total(s))).collect() }
    }

    /// A new fencing token. It is `max(last + 1, log index)`, so tokens are unique and only grow.
    pub(crate) fn next_token(&mut self) -> Token {
        let token = Token((self.state.meta.last_token + 1).max(self.index));
        self.state.meta.edit().last_token = token.0;
        token
    }

    /// Creates an attempt.
    pub(crate) fn grant(&mut self, placement: &Placement) -> Token {
        let at = placement.at;
        let token = self.next_token();
        let stamp = self.stamp;
        let mut number = 1;
        let seats: Vec<Seat> = placement.seats.iter().map(|seat| self.granted(seat)).collect();
        let mut ranks = Vec::new();
        if let Some(job) = self.state.jobs.get_mut(at.job) {
            if job.started.is_none() {
                job.facts_mut().started = Some(stamp);
                self.started_jobs.push(at.job);
            }
            number += job.task(at.task).indices.memory(at.index).map_or(0, |m| m.attempts);
            job.set_index(at.task, at.index, IndexState::Live);
            if job.common(at.task).gang.is_some() {
                ranks = vec![RankState::Starting; seats.len()];
            }
        }
        if !ranks.is_empty() {
            self.use_spares(placement);
        }
        let worker = first_worker(&seats);
        let lease_ms = self.lease_of(placement);
        let domains = self.used_domains(placement);
        let progress = self.state.first_progress(at);
        let moves = self.inherit_move_facts(at);
        self.book_queue(at.job);
        self.state.link(Attempt {
            has_new_limit: false,
            at,
            number,
            token,
            seats,
            port: placement.port,
            ranks,
            failed: None,
            artifacts: Vec::new(),
            state: AttemptState::Starting,
            stop: None,
            asked: None,
            placed: stamp,
            started: None,
            progress,
            lease_ms,
            remnants: Vec::new(),
            verdicts: AttemptFacts { domains, moves, ..AttemptFacts::default() },
        });
        self.note_restored(token);
        self.judge_start(token);
        self.note_partial_outputs(token);
        self.note_unrestored_results(token);
        self.count_attempt(token);
        self.count_spares(token);
        self.events.push(Event::AttemptPlaced { at, number, token, worker });
        token
    }

    /// The lease of a new attempt, ms: that of its task, or else of its queue or its pools. All ranks of a
    /// gang have the same one.
    fn lease_of(&self, placement: &Placement) -> u64 {
        let job = self.state.jobs.get(&placement.at.job);
        let queue = job.map_or("", |job| job.spec.queue.as_str());
        let wish_ms = job.and_then(|job| job.common(placement.at.task).lease_ms);
        let workers = placement.seats.iter().filter_map(|seat| self.state.workers.get(&seat.worker));
        self.state.lease_ms(queue, wish_ms, workers.map(|worker| worker.spec.pool.as_str()))
    }

    /// Asks attempts to stop. The first reason stays, unless a rerun or a cancel replaces it.
    pub(crate) fn stop_attempts(&mut self, tokens: &[Token], reason: StopReason) -> Answer {
        // The leader sends this while an empty worker is still draining.
        if tokens.is_empty() && reason == StopReason::Drain {
            self.settle_drains();
        }
        let mut indices = 0;
        for token in tokens {
            indices += u64::from(self.stop_attempt(*token, reason));
        }
        Ok(Reply::Changed { indices })
    }

    /// Asks an attempt to stop. One whose processes have ended finishes storing its results, unless
    /// its inputs have changed, the deadline of a drain is over, or a cancel discards them. It then
    /// ends at once.
    pub(crate) fn stop_attempt(&mut self, token: Token, reason: StopReason) -> bool {
        if reason == StopReason::Cancel {
            self.keep_eviction(token);
        }
        let Some(attempt) = self.state.live.get(&token) else { return false };
        if attempt.is_storing() {
            if reason == StopReason::Cancel && self.outlives_cancel(attempt) {
                if let Some(attempt) = self.state.live.get_mut(&token) {
                    attempt.stop = Some(reason);
                }
                return false;
            }
            if reason == StopReason::Cancel && self.keeps_last_save(attempt) {
                self.cancel_after_save(token);
                return true;
            }
            let is_over = reason == StopReason::Drain && self.drain_is_over(attempt);
            let at_deadline = if attempt.is_kept() { Cause::Cancelled } else { Cause::Evicted(reason) };
            let cause = if is_over { Some(at_deadline) } else { end_of_storing(reason) };
            let Some(cause) = cause else { return false };
            self.end(token, cause, &[], None);
            return true;
        }
        let culprit = self.state.leaving_rank(attempt, reason);
        let Some(attempt) = self.state.live.get_mut(&token) else { return false };
        if (attempt.stop, reason) == (Some(StopReason::Rerun), StopReason::Cancel) {
            // A later rerun can end the cancel, but the inputs stay outdated.
            attempt.failed = Some(Cause::Evicted(StopReason::Rerun));
        }
        let replaces = attempt.stop.is_none_or(|before| {
            before != reason && matches!(reason, StopReason::Cancel | StopReason::Rerun)
        });
        if replaces {
            if culprit.is_some() {
                attempt.verdicts.end.get_or_insert_default().culprit = culprit;
            }
            attempt.stop = Some(reason);
            attempt.asked = attempt.asked.or(Some(self.stamp));
            attempt.state = AttemptState::Stopping;
            let at = attempt.at;
            self.mark_group(at);
        }
        replaces
    }

    /// Whether the attempt may have finished, so that a cancel must not discard its results. Its
    /// processes have ended, and either nothing had stopped them, or an exit code of 0 is a success
    /// nevertheless.
    pub(crate) fn outlives_cancel(&self, attempt: &Attempt) -> bool {
        let is_done = || {
            let job = self.state.jobs.get(&attempt.at.job);
            attempt.stop != Some(StopReason::Stalled)
                && job.is_some_and(|job| job.common(attempt.at.task).process.exit_zero_is_done())
        };
        attempt.is_storing()
            && !attempt.verdicts.is_discarded()
            && (!attempt.is_cut() || attempt.failed.is_none() && is_done())
    }

    /// Whether the deadline of a drain leaves no more time to store the results of this attempt.
    /// The stop may have been proposed earlier, while the program still ran and needed its grace
    /// period. The leader repeats it when the deadline is due.
    fn drain_is_over(&self, attempt: &Attempt) -> bool {
        (0..).zip(&attempt.seats).filter(|(rank, _)| !attempt.has_ended(*rank)).any(|(_, seat)| {
            let drain = self.state.workers.get(&seat.worker).and_then(|worker| worker.drain.as_ref());
            let deadline = drain.and_then(|drain| drain.deadline);
            deadline.is_some_and(|deadline| deadline.since(self.stamp.tick) <= STOP_SLACK_MS)
        })
    }
}

/// Whether each worker has a domain, and all have the same.
fn is_one_domain<T: PartialEq>(mut domains: impl Iterator<Item = Option<T>>) -> bool {
    let first = domains.next().flatten();
    first.is_some() && domains.all(|domain| domain == first)
}

/// The cause with which a stop ends an attempt that has no finished results and only stores others.
/// `None` if the attempt continues, as in a drain until its deadline.
pub(crate) fn end_of_storing(reason: StopReason) -> Option<Cause> {
    match reason {
        StopReason::Cancel => Some(Cause::Cancelled),
        StopReason::Rerun => Some(Cause::Evicted(reason)),
        _ => None,
    }
}
