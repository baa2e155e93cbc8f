//! IDs of members. Members can leave, so the greatest ID in the membership is not always the last
//! one assigned. If a member reused the ID of a removed one, votes of the removed member would
//! count as its own.

use super::{Answer, Apply};
use crate::rows::Admission;
use muster_model::ids::MemberId;
use muster_model::reply::{Rejection, Reply};

/// Maximum number of members that join at the same time. More indicate a start script that loops.
pub const ADMISSIONS_MAX: usize = 16;

impl Apply<'_> {
    /// Assigns the next member ID, above all assigned ones and all that the leader sees.
    pub(super) fn admit_member(&mut self, admission: Admission, floor: MemberId) -> Answer {
        let members = &self.state.members;
        if let Some((id, _)) = members.admissions.iter().find(|(_, a)| a.request == admission.request) {
            return Ok(Reply::Admitted { member: *id });
        }
        if members.admissions.len() >= ADMISSIONS_MAX {
            return Err(Rejection::TooManyAdmissions {
                open: members.admissions.len(),
                limit: ADMISSIONS_MAX,
            });
        }
        // Two members in place of one would enlarge the cluster without the operator's intention.
        if let Some(member) = admission.replace
            && let Some((by, _)) = members.admissions.iter().find(|(_, a)| a.replace == Some(member))
        {
            return Err(Rejection::ReplacedAlready { member, by: *by });
        }
        let member = MemberId(members.last.max(floor).0 + 1);
        let members = self.state.members.edit();
        members.last = member;
        members.admissions.insert(member, admission);
        Ok(Reply::Admitted { member })
    }

    pub(super) fn close_admission(&mut self, member: MemberId, floor: MemberId) -> Answer {
        if self.state.members.admissions.contains_key(&member) || floor > self.state.members.last {
            let members = self.state.members.edit();
            members.admissions.remove(&member);
            members.last = members.last.max(floor);
        }
        Ok(Reply::Done)
    }
}
