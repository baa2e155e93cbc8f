//! Recognises logs by their paths. Each rank and each helper of a task writes its own, and they are no results.

/// Extensions of files that are logs if their name or their folder says so.
const TEXTS: [&str; 9] = ["", "txt", "out", "err", "json", "jsonl", "csv", "yaml", "yml"];
const LOG_WORDS: [&str; 5] = ["log", "logs", "stdout", "stderr", "nohup"];
/// Folders in which a library describes the process that it runs in.
const OF_LIBRARIES: [&str; 2] = ["wandb", ".hydra"];

/// Whether the file with this path, relative to its output, is a log.
pub(crate) fn is_log(path: &str) -> bool {
    let path = path.to_lowercase();
    let (folders, name) = path.rsplit_once('/').unwrap_or(("", &path));
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
    let is_text = TEXTS.contains(&extension);
    name.split('.').skip(1).any(|part| matches!(part, "log" | "tfevents"))
        || folders.split('/').any(|folder| OF_LIBRARIES.contains(&folder))
        || (is_text && folders.split('/').chain([stem]).any(ends_with_log_word))
}

/// Numbers and ranks do not count, so `train_log_rank1` does.
fn ends_with_log_word(name: &str) -> bool {
    let mut words = name.split(|c: char| !c.is_alphabetic()).filter(|word| !matches!(*word, "" | "rank"));
    words.next_back().is_some_and(|word| LOG_WORDS.contains(&word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_is_told_from_a_result_by_its_path() {
        let logs = "train.log a/b.log.1 log.txt log0 log_rank1.txt nohup.out stderr logs/1.txt \
                    lightning_logs/version_0/metrics.csv tb/events.out.tfevents.1.host wandb/latest-run";
        let results = "model.pt rows.txt results.out log_probs.csv catalog.json logs/last.ckpt log.npy";
        for (paths, expected) in [(logs, true), (results, false)] {
            for path in paths.split_whitespace() {
                assert_eq!(is_log(path), expected, "{path}");
            }
        }
    }
}
