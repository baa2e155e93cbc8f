//! The queues of a contest. Their settings follow from the seed, and never change.

use crate::harm::teams::MIN_RUN_MS;
use crate::rng::Rng;
use muster_model::queues::queue::{Counted, QueueSetting};

/// The queue above the first two teams. It has no jobs.
const ORG: &str = "org";
pub(super) const VISION: &str = "vision";
pub(super) const SPEECH: &str = "speech";
pub(super) const GUESTS: &str = "guests";
/// The queues with jobs.
pub(super) const TEAMS: [&str; 3] = [VISION, SPEECH, GUESTS];

/// What a contest is mostly about. Each needs several settings and jobs at once, which free draws rarely combine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Theme {
    Anything,
    /// Each team has an elastic gang.
    ElasticGangs,
    /// The owner of a quota comes after a sibling and an outsider.
    LateOwner,
    /// A team at its limit has scattered tasks that may move.
    TightLimit,
}

impl Theme {
    pub fn of(seed: u64) -> Self {
        use Theme::{Anything, ElasticGangs, LateOwner, TightLimit};
        Rng::new(seed, "contest theme").pick(&[
            Anything,
            Anything,
            Anything,
            ElasticGangs,
            LateOwner,
            TightLimit,
        ])
    }

    /// Choices for the quotas of the parent, its two children and the outsider. Some promise more than the 8 GPUs.
    fn quotas(self) -> &'static [[u32; 4]] {
        match self {
            Self::Anything => &[
                [0, 0, 0, 0],
                [4, 4, 0, 0],
                [4, 2, 2, 4],
                [6, 4, 0, 2],
                [2, 2, 0, 2],
                [6, 3, 1, 4],
                [8, 8, 0, 0],
            ],
            Self::ElasticGangs => &[[0, 0, 0, 0], [2, 2, 0, 2], [4, 2, 2, 4], [6, 4, 0, 2]],
            Self::LateOwner => &[[4, 4, 0, 0], [6, 4, 0, 2], [8, 8, 0, 0]],
            Self::TightLimit => &[[0, 0, 0, 2]],
        }
    }

    /// How many of 1,000 queues with a quota may not borrow.
    fn limited_permille(self) -> u64 {
        match self {
            Self::Anything | Self::LateOwner => 200,
            Self::ElasticGangs => 50,
            Self::TightLimit => 1_000,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Team {
    pub name: &'static str,
    pub parent: Option<&'static str>,
    /// In GPUs. 0 for none.
    pub quota: u32,
    pub may_borrow: bool,
    pub weight: u32,
    pub is_preemptible: bool,
    pub allows_moves: bool,
}

/// All queues, each after its parent.
#[derive(Debug, Clone)]
pub(crate) struct ContestTeams(pub Vec<Team>);

impl ContestTeams {
    pub fn of(seed: u64) -> Self {
        let mut rng = Rng::new(seed, "contest teams");
        let theme = Theme::of(seed);
        let quotas = rng.pick(theme.quotas());
        let team = |(name, quota): (&'static str, u32)| Team {
            name,
            parent: TEAMS[..2].contains(&name).then_some(ORG),
            quota,
            may_borrow: quota == 0 || !rng.chance(theme.limited_permille()),
            weight: rng.pick(&[1, 1, 2, 3]),
            is_preemptible: rng.chance(if theme == Theme::Anything { 650 } else { 850 }),
            allows_moves: if theme == Theme::TightLimit { quota > 0 } else { rng.chance(800) },
        };
        Self([ORG].into_iter().chain(TEAMS).zip(quotas).map(team).collect())
    }

    pub fn get(&self, name: &str) -> Option<&Team> {
        self.0.iter().find(|team| team.name == name)
    }

    /// The queue and the one above it.
    pub(super) fn path(&self, name: &str) -> Vec<&Team> {
        std::iter::successors(self.get(name), |team| self.get(team.parent?)).collect()
    }

    /// Those of them that do not include the `other` queue.
    pub(super) fn apart(&self, name: &str, other: &str) -> Vec<&Team> {
        let mut path = self.path(name);
        path.retain(|team| self.path(other).iter().all(|above| above.name != team.name));
        path
    }

    /// Whether the stop of a task of `victim` can be needed for a quota of the `claimant` alone, on any worker. `all`
    /// are the queues of all tasks that stop with it.
    pub(super) fn frees_quota(&self, claimant: &str, victim: &str, all: &[&str]) -> bool {
        let is_below = |queue: &str, team: &Team| self.path(queue).iter().any(|it| it.name == team.name);
        let mut common =
            self.path(claimant).into_iter().filter(|team| team.quota > 0 && is_below(victim, team));
        common.any(|team| !team.may_borrow || all.iter().any(|queue| !is_below(queue, team)))
    }

    /// The most GPUs that a team may use.
    pub(super) fn limit(&self, name: &str) -> u32 {
        self.path(name)
            .iter()
            .filter(|team| !team.may_borrow)
            .map(|team| team.quota)
            .min()
            .unwrap_or(u32::MAX)
    }
}

impl Team {
    pub fn settings(&self) -> Vec<QueueSetting> {
        let mut settings = vec![
            QueueSetting::Parent(self.parent.unwrap_or_default().to_owned()),
            QueueSetting::Weight(self.weight),
            QueueSetting::Preemption(Some(self.is_preemptible)),
            QueueSetting::Moves(Some(self.allows_moves)),
            QueueSetting::MinRun(Some(MIN_RUN_MS)),
        ];
        if self.quota > 0 {
            settings.push(QueueSetting::Nominal(Counted::Gpus, Some(u64::from(self.quota) * 1_000)));
        }
        if !self.may_borrow {
            settings.push(QueueSetting::Borrow(Counted::Gpus, Some(0)));
        }
        settings
    }
}
