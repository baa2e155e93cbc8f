//! `#SBATCH --segment`. It binds only in a cluster with a tree, because scripts with it also run elsewhere.

use crate::workers::feasible::Shortfall;
use muster_model::fabric::FabricTree;
use muster_model::jobs::batch::SEGMENT_SIZE;
use muster_model::jobs::gang::Gang;
use muster_model::jobs::warning::SpecWarning;
use std::collections::BTreeMap;

/// The segment that [`bind`] will give to a script. `None` if it has none, or an invalid one.
pub(crate) fn size(tree: &FabricTree, env: &BTreeMap<String, String>) -> Option<u32> {
    env.get(SEGMENT_SIZE)?.parse().ok().filter(|size| *size > 0 && !tree.is_empty())
}

/// Gives the gang of a script the segment in its variables. Returns a warning if the option has no effect.
pub(crate) fn bind(
    tree: &FabricTree,
    env: &mut BTreeMap<String, String>,
    gang: Option<&mut Gang>,
) -> Result<Option<SpecWarning>, Shortfall> {
    let Some(text) = env.remove(SEGMENT_SIZE).filter(|text| !matches!(text.as_str(), "" | "0")) else {
        return Ok(None);
    };
    if tree.is_empty() {
        let message = format!(
            "--segment={text} is ignored: the cluster has no topology until an operator runs `muster topology import`"
        );
        return Ok(Some(SpecWarning { field: "slurm.segment".to_owned(), message }));
    }
    let segment: u32 = text.parse().map_err(|_| Shortfall {
        message: format!("invalid number {text:?} in --segment"),
        hint: "write a number of nodes, as in --segment=16".to_owned(),
    })?;
    if let Some(gang) = gang {
        // Slurm also accepts a job that is smaller than its segment.
        let asked = Gang { segment: segment.min(gang.max), ..gang.clone() };
        *gang = asked.narrowed().ok_or_else(|| Shortfall {
            message: format!("--segment={segment} does not divide the {} nodes of the job", gang.max),
            hint: format!("write --nodes with a multiple of {segment}"),
        })?;
    }
    env.insert(SEGMENT_SIZE.to_owned(), text);
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::fabric::HostPath;

    /// The segment of a script for 4 nodes, or else its warning or error.
    fn bound(tree: &FabricTree, text: &str) -> Result<u32, String> {
        let mut env = BTreeMap::from([(SEGMENT_SIZE.to_owned(), text.to_owned())]);
        let mut gang = Gang { min: 4, max: 4, ..Gang::default() };
        let warning = bind(tree, &mut env, Some(&mut gang)).map_err(|refusal| refusal.message)?;
        assert_eq!(env.is_empty(), gang.segment == 0);
        warning.map_or(Ok(gang.segment), |warning| Err(warning.message))
    }

    #[test]
    fn sbatch_segment_binds_only_with_a_tree() {
        let tree = FabricTree::from_hosts([HostPath { host: "n".into(), path: vec!["s".into()] }]).unwrap();
        assert_eq!(["0", "2", "16"].map(|text| bound(&tree, text)), [Ok(0), Ok(2), Ok(4)]);
        assert!(bound(&tree, "3").unwrap_err().contains("does not divide the 4 nodes"));
        assert!(bound(&tree, "x").unwrap_err().contains("invalid number"));
        assert!(bound(&FabricTree::default(), "3").unwrap_err().contains("is ignored"));
    }
}
