//! Known formats of checkpoint directories, whose last file shows that they are complete. A pause
//! between two files can be longer than `settle`, for example while the state of an optimizer is
//! collected from several GPUs.

use crate::listing::Entry;

/// The `Trainer` of Hugging Face transformers names its directories `checkpoint-STEP`. It writes
/// the weights and `training_args.bin`, then the optimizer, and `trainer_state.json` last.
const DIRECTORY: &str = "checkpoint-";
const TRAINER_ARGS: &str = "training_args.bin";
const TRAINER_STATE: &str = "trainer_state.json";
/// Begins of the names of weights. Programs without a `Trainer` may write nothing else.
const WEIGHTS: [&str; 3] = ["model", "pytorch_model", "adapter_model"];
const WEIGHTS_ENDS: [&str; 3] = [".safetensors", ".bin", ".index.json"];
/// Begin of the names of the last files that `accelerate` writes, for directories of the same name.
const RANDOM_STATES: &str = "random_states_";

/// Whether a checkpoint has all its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Whole {
    Yes,
    /// Other files may follow.
    Perhaps,
    /// The last checkpoints have more files, or more new ones.
    Lacks,
    No,
}

/// Whether the directory at `path` with these entries is complete, as far as its format is known.
pub fn whole(path: &str, entries: &[Entry]) -> Whole {
    let name = path.rsplit('/').next().unwrap_or_default();
    let is_step = |step: &str| !step.is_empty() && step.chars().all(|c| c.is_ascii_digit());
    if !name.strip_prefix(DIRECTORY).is_some_and(is_step) {
        return Whole::Yes;
    }
    let has = |is: &dyn Fn(&str) -> bool| entries.iter().any(|entry| is(&entry.path));
    let is_weights = |name: &str| {
        WEIGHTS.iter().any(|begin| name.starts_with(begin))
            && WEIGHTS_ENDS.iter().any(|end| name.ends_with(end))
            && !name.contains('/')
    };
    if has(&|name| name == TRAINER_STATE) || has(&|name| name.starts_with(RANDOM_STATES)) {
        Whole::Yes
    } else if has(&|name| name == TRAINER_ARGS) {
        Whole::No
    } else if has(&is_weights) {
        Whole::Perhaps
    } else {
        Whole::Yes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listing::Kind;

    #[test]
    fn trainer_directory_is_incomplete_without_its_last_file() {
        for (path, files, expected) in [
            ("checkpoint-50", "model.safetensors", Whole::Perhaps),
            ("checkpoint-50", "model.safetensors optimizer.pt", Whole::Perhaps),
            ("run/checkpoint-50", "model.safetensors training_args.bin optimizer.pt", Whole::No),
            ("checkpoint-50", "model.safetensors training_args.bin trainer_state.json", Whole::Yes),
            ("checkpoint-50", "pytorch_model-00001-of-00002.bin", Whole::Perhaps),
            ("checkpoint-50", "model.safetensors optimizer.bin random_states_0.pkl", Whole::Yes),
            ("checkpoint-50", "model optimizer", Whole::Yes),
            ("checkpoint-best", "model.safetensors training_args.bin", Whole::Yes),
            ("step-50", "model.safetensors", Whole::Yes),
        ] {
            let entry = |name: &str| Entry { path: name.to_owned(), kind: Kind::Dir { mode: 0o755 } };
            let entries: Vec<Entry> = files.split(' ').map(entry).collect();
            assert_eq!(whole(path, &entries), expected, "{path}: {files}");
        }
    }
}
