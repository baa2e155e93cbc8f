//! The hosts of a large gang, unpacked once for all simulated workers. Real workers unpack them at the same
//! time, each on its own machine. Here they would take turns on the cores of the members.

use muster_agent::Instruction;
use muster_format::Read;
use muster_model::workers::instruction::GangOrder;
use parking_lot::Mutex;
use std::sync::Arc;

static LAST_GANG: Mutex<Option<GangForms>> = Mutex::new(None);

struct GangForms {
    received: Arc<GangOrder>,
    unpacked: Arc<GangOrder>,
}

/// Has the effect of [`Instruction::unpack_hosts`].
pub fn unpack_once(instruction: &mut Instruction) -> Read<()> {
    let Some(gang) = gang_of(instruction) else { return Ok(()) };
    let mut last = LAST_GANG.lock();
    if let Some(known) = last.as_ref().filter(|known| known.received == *gang) {
        *gang = known.unpacked.clone();
        return Ok(());
    }
    let received = gang.clone();
    instruction.unpack_hosts()?;
    *last = gang_of(instruction).map(|gang| GangForms { received, unpacked: gang.clone() });
    Ok(())
}

fn gang_of(instruction: &mut Instruction) -> Option<&mut Arc<GangOrder>> {
    let Instruction::Start(order) = instruction else { return None };
    order.launch.gang.as_mut()
}
