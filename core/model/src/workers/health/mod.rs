//! Device health policy: which events take a device out of service. The built-in table is part of
//! the program, and an operator's file can override its entries.

mod launch;
mod policy;
mod recovery;

pub use launch::{
    AGENT_RESTARTED, DISK_FULL, ENDED_BEFORE, NO_SHIM, STORE_DENIES, STORE_SILENT, is_agent_restart,
    is_machine_fault, lacks_disk, lacks_shim, store_outage,
};
pub use policy::{Action, Class, Ends, PolicyError, Rule, XidPolicy, is_noted};
pub use recovery::RECOVERY_CHANGED;
