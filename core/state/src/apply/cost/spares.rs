//! Tells the meters of workers which gang keeps them as spares, so that the gang pays for their idle time.

use crate::apply::Apply;
use muster_model::cost::accounting::SpareUse;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::Attempt;

impl Apply<'_> {
    /// What each spare of the attempt keeps. `None` if it asks for none.
    fn spare_use(&self, attempt: &Attempt) -> Option<SpareUse> {
        let seat = attempt.seats.first().filter(|_| !attempt.ranks.is_empty())?;
        let common = self.state.job(attempt.at.job)?.common(attempt.at.task);
        (common.spares() > 0).then(|| SpareUse {
            token: attempt.token,
            job: attempt.at.job,
            gpu_milli: seat.devices.iter().map(|share| u64::from(share.milli)).sum(),
            cpu_milli: common.resources.cpu_milli,
        })
    }

    /// The attempt has begun, or its spares have changed.
    pub(crate) fn count_spares(&mut self, token: Token) {
        let Some(attempt) = self.state.live.get(&token) else { return };
        let Some(kept) = self.spare_use(attempt) else { return };
        let workers = self.state.seating(attempt.at).map(|it| it.spares.clone()).unwrap_or_default();
        self.release_spares(token);
        for id in workers {
            self.set_spare(id, Some(kept));
        }
    }

    /// Books the spares of a live attempt until now, and ends their cost.
    pub(crate) fn release_spares(&mut self, token: Token) {
        if self.state.live.get(&token).and_then(|attempt| self.spare_use(attempt)).is_none() {
            return;
        }
        let meters = self.state.ledger.meters.iter();
        let own = meters.filter(|(_, meter)| meter.spare.is_some_and(|kept| kept.token == token));
        let workers: Vec<WorkerId> = own.map(|(id, _)| *id).collect();
        for id in workers {
            self.set_spare(id, None);
        }
    }

    /// Counts the spares of all gangs again, or `only` those of the gangs that keep one worker.
    pub(crate) fn count_all_spares(&mut self, only: Option<WorkerId>) {
        let keeps = |attempt: &&Attempt| {
            !attempt.ranks.is_empty()
                && self
                    .state
                    .seating(attempt.at)
                    .is_some_and(|it| only.is_none_or(|id| it.spares.contains(&id)))
        };
        let tokens: Vec<Token> = self.state.live.values().filter(keeps).map(|it| it.token).collect();
        for token in tokens {
            self.count_spares(token);
        }
    }

    fn set_spare(&mut self, id: WorkerId, kept: Option<SpareUse>) {
        self.settle_meter(id);
        if let Some(meter) = self.state.ledger.meters.get_mut(&id) {
            meter.spare = kept;
        }
    }
}
