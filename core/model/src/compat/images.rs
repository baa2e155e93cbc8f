//! Images in a cluster with members of the last release, where no job looks for a newer version of a tag.

use super::version::Rules;
use crate::jobs::job_spec::JobSpec;

impl JobSpec {
    /// Removes `pull: missing` while it is the default, because members of the last release would drop it.
    pub fn drop_stated_pull(&mut self, rules: Rules) {
        if rules.names_are_stable() {
            return;
        }
        for container in self.commons.iter_mut().filter_map(|common| common.process.container.as_deref_mut())
        {
            container.prefers_local = false;
        }
    }
}
