//! The reliability properties, one file each: when the property is checked, and the message if it
//! does not hold.

pub mod i10_final;
pub mod i11_liveness;
pub mod i11_preemptions;
pub mod i11_reboots;
pub mod i13_scale_in;
pub mod i14_linearizable;
pub mod i15_replicas;
pub mod i19_gone;
pub mod i1_submissions;
pub mod i20_clock;
pub mod i21_ledger;
pub mod i22_blame;
pub mod i23_audit;
pub mod i24_artifacts;
pub mod i25_cache;
pub mod i26_firings;
pub mod i27_services;
pub mod i28_rollouts;
pub mod i29_needs;
pub mod i2_results;
pub mod i30_spending;
pub mod i31_stalls;
pub mod i32_seating;
pub mod i33_copies;
pub mod i34_folders;
pub mod i35_servers;
pub mod i3_one_process;
pub mod i4_devices;
pub mod i5_parents;
pub mod i6_quotas;
pub mod i6_reservations;
pub mod i7_resume;
pub mod i8_whole;
pub mod i9_gangs;
pub(crate) mod records;

use crate::world::World;

/// Checks at the end of the run, when everything has ended.
pub(crate) fn at_the_end(world: &mut World) {
    if world.violations.is_empty() {
        i1_submissions::check(world);
        i14_linearizable::check_all(world);
        i5_parents::check(world);
        i3_one_process::at_the_end(world);
        i7_resume::at_the_end(world);
        i21_ledger::check(world);
        i23_audit::check(world);
        i26_firings::check(world);
        i15_replicas::check(world);
    }
}
