//! Keeps the addresses of a context up to date. Members are added and replaced, so a context would otherwise
//! end with addresses at which no member is left. On the machine of a member, the member does the same.

use crate::context::Contexts;
use muster_proto::caller::Caller;

/// Changes the context with this name if the cluster has other members than it. Without a directory for
/// contexts, nothing changes.
pub fn follow(name: &str, caller: &Caller) {
    let is_gone = |address: &str| caller.is_unreachable(address);
    let Some(now) = changed(caller.addresses(), caller.members(), is_gone) else { return };
    let _ = Contexts::update(|contexts| {
        let known = contexts.contexts.get_mut(name);
        // Another command may have changed it meanwhile.
        if let Some(context) = known.filter(|context| context.addresses == caller.addresses()) {
            context.addresses = now;
        }
    });
}

/// The addresses with new members and without replaced ones. `None` if nothing changes. `is_gone`: nothing
/// answers at this address.
fn changed(known: &[String], members: &[String], is_gone: impl Fn(&str) -> bool) -> Option<Vec<String>> {
    // The user reaches the members at other addresses, such as that of a load balancer.
    if !known.iter().any(|address| members.contains(address)) {
        return None;
    }
    let kept = known.iter().filter(|address| members.contains(address) || !is_gone(address));
    let fresh = members.iter().filter(|address| !known.contains(address));
    let now: Vec<String> = kept.chain(fresh).cloned().collect();
    (now != known).then_some(now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_follows_the_members_of_its_cluster() {
        let of = |ports: &[u16]| ports.iter().map(|port| format!("10.0.0.1:{port}")).collect::<Vec<_>>();
        let after = |known: &[u16], members: &[u16], gone: &[u16]| {
            let gone = of(gone);
            changed(&of(known), &of(members), |address| gone.iter().any(|one| one == address))
        };
        assert_eq!(after(&[1, 2, 3], &[1, 3, 4], &[2]), Some(of(&[1, 3, 4])), "2 was replaced by 4");
        assert_eq!(after(&[1, 2, 3], &[1, 3, 4], &[]), Some(of(&[1, 2, 3, 4])), "2 was not called");
        assert_eq!(after(&[1, 2], &[2, 1], &[2]), None, "2 only restarts");
        assert_eq!(after(&[9], &[1, 2], &[]), None, "a load balancer");
        assert_eq!(after(&[1], &[], &[]), None, "no answer has named the members");
    }
}
