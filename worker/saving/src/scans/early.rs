//! Ends a long pause between two scans when files have come or gone. A budget keeps a program that creates files all
//! the time from being scanned all the time.

use std::time::Duration;

/// A pause up to this length is not worth any glance.
const PAUSE_MIN: Duration = Duration::from_millis(300);
/// Early scans in a row: for a new directory, its files, its marker, and a hitch of the program.
const BUDGET: u8 = 4;

#[derive(Debug, Clone, Default)]
pub(super) struct EarlyScans {
    spent: u8,
    /// The pause is long, and no change has been reported in it.
    pub is_glancing: bool,
}

impl EarlyScans {
    pub fn on_pause(&mut self, pause: Duration) {
        self.is_glancing = pause > PAUSE_MIN;
    }

    /// Returns whether the pause ends now.
    pub fn on_change(&mut self) -> bool {
        let is_granted = std::mem::take(&mut self.is_glancing) && self.spent < BUDGET;
        self.spent += u8::from(is_granted);
        is_granted
    }

    /// Only a pause without a reported change earns an early scan back.
    pub fn on_pause_over(&mut self) {
        if std::mem::take(&mut self.is_glancing) {
            self.spent = self.spent.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::test_rig::Rig;
    use crate::{Event, ScanCost};
    use std::time::Duration;

    /// Its last scan was at 100 ms.
    fn with_scans_of(cpu_ms: u64) -> Rig {
        let mut rig = Rig::watching();
        rig.cost = ScanCost { cpu: Duration::from_millis(cpu_ms), is_active: true, ..ScanCost::default() };
        rig.pass_to(100);
        rig
    }

    /// Whether a change starts a scan, after which the next pause is watched.
    fn scans_early(rig: &mut Rig) -> bool {
        assert!(rig.saver.wants_glances());
        rig.send(Event::FolderChanged);
        rig.saver.wants_glances()
    }

    #[test]
    fn cheap_scans_need_no_glances() {
        assert!(!with_scans_of(100).saver.wants_glances());
    }

    #[test]
    fn only_quiet_pauses_earn_early_scans_back() {
        let mut rig = with_scans_of(200);
        assert_eq!([(); 5].map(|()| scans_early(&mut rig)), [true, true, true, true, false]);
        rig.pass_to(700);
        assert!(!scans_early(&mut rig));
        rig.pass_to(1_900);
        assert_eq!([(); 2].map(|()| scans_early(&mut rig)), [true, false]);
    }
}
