//! The syntax of `topology.conf`, as in Slurm's manual page. Out of scope: how its lines relate.

use super::{Failure, at_line, quoted};
use muster_job_file::slurm::tools::{fabric_names, is_fabric_name};
use muster_model::fabric::HOSTS_MAX;
use std::collections::{BTreeMap, BTreeSet};

const KEYS: [&str; 6] = ["SwitchName", "BlockName", "Nodes", "Switches", "LinkSpeed", "BlockSizes"];
const FORMS: &str = "write `SwitchName=s1 Nodes=n[1-4],n7`, `SwitchName=top Switches=s[1-2]` or \
    `BlockName=b1 Nodes=n[1-18]`, or import the output of `ibnetdiscover` without options";
/// Limits the memory that short ranges can take. Each host may be on 8 rails.
const NAMES_MAX: usize = 10 * HOSTS_MAX;

/// The line of a switch or a block.
#[derive(Debug)]
pub(super) struct Statement {
    pub line: usize,
    pub name: String,
    pub hosts: BTreeSet<String>,
    pub children: BTreeSet<String>,
}

/// All lines of a file.
#[derive(Debug, Default)]
pub(super) struct Statements {
    pub switches: Vec<Statement>,
    pub blocks: Vec<Statement>,
    /// The number of blocks in a domain of each level above the lowest.
    pub widths: Option<Vec<usize>>,
    /// The number of names in all lists.
    names: usize,
}

impl Statements {
    pub fn read(text: &str) -> Result<Self, Failure> {
        let mut all = Self::default();
        let mut joined = String::new();
        let mut first = 1;
        // The added line ends a continuation at the end of the file.
        for (line, text) in (1_usize..).zip(text.lines().chain([""])) {
            let text = text.split_once('#').map_or(text, |(before, _)| before).trim_end();
            if let Some(start) = text.strip_suffix('\\') {
                joined.push_str(start);
                continue;
            }
            joined.push_str(text);
            all.add(first, &joined)?;
            joined.clear();
            first = line + 1;
        }
        Ok(all)
    }

    fn add(&mut self, line: usize, text: &str) -> Result<(), Failure> {
        let mut values = settings(line, text)?;
        if let Some(sizes) = values.remove("BlockSizes")
            && self.widths.replace(widths(line, &sizes)?).is_some()
        {
            return Err(at_line(line, "duplicate `BlockSizes`").hint("keep one of them"));
        }
        if values.is_empty() {
            return Ok(());
        }
        let hosts = self.list(line, values.get("Nodes").map_or("", String::as_str))?;
        let children = self.list(line, values.get("Switches").map_or("", String::as_str))?;
        let (name, kind) = match (values.remove("SwitchName"), values.remove("BlockName")) {
            (Some(name), None) if hosts.is_empty() && children.is_empty() => {
                let message = format!("the switch {} has neither `Nodes` nor `Switches`", quoted(&name));
                return Err(at_line(line, message).hint(FORMS));
            }
            (Some(name), None) => (name, &mut self.switches),
            (None, Some(name)) if children.is_empty() => (name, &mut self.blocks),
            _ => return Err(at_line(line, format!("{} is no switch or block", quoted(text))).hint(FORMS)),
        };
        if !is_fabric_name(&name) {
            let failure = at_line(line, format!("invalid name {}", quoted(&name)));
            return Err(failure.hint("write one name with letters, digits, `-`, `_` and `.`"));
        }
        kind.push(Statement { line, name, hosts, children });
        Ok(())
    }

    fn list(&mut self, line: usize, text: &str) -> Result<BTreeSet<String>, Failure> {
        let text = text.trim_matches(',');
        if text.is_empty() {
            return Ok(BTreeSet::new());
        }
        let names = fabric_names(text, HOSTS_MAX).ok_or_else(|| {
            at_line(line, format!("invalid list {}", quoted(text)))
                .hint("write names with commas and ascending ranges, as in node[01-04,07],gpu-1")
        })?;
        self.names += names.len();
        if names.len() > HOSTS_MAX || self.names > NAMES_MAX {
            let failure = at_line(line, format!("with {}, the file has too many names", quoted(text)));
            return Err(failure.hint(format!("check the ranges: a tree has at most {HOSTS_MAX} hosts")));
        }
        Ok(names.into_iter().collect())
    }
}

/// The values of a line, by their names in [`KEYS`].
fn settings(line: usize, text: &str) -> Result<BTreeMap<&'static str, String>, Failure> {
    let mut values = BTreeMap::new();
    for word in words(text) {
        let known = word.split_once('=').and_then(|(written, value)| {
            Some((KEYS.into_iter().find(|key| key.eq_ignore_ascii_case(written))?, value))
        });
        let Some((key, value)) = known else { return Err(unknown_setting(line, &word)) };
        if values.insert(key, value.trim_matches('"').to_owned()).is_some() {
            return Err(at_line(line, format!("duplicate `{key}`")).hint(FORMS));
        }
    }
    Ok(values)
}

/// The words of a line. Spaces around `=` and `,` do not divide a setting.
fn words(text: &str) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match words.last_mut() {
            Some(last)
                if word.starts_with(['=', ',']) || (last.ends_with(['=', ',']) && !word.contains('=')) =>
            {
                last.push_str(word);
            }
            _ => words.push(word.to_owned()),
        }
    }
    words
}

fn unknown_setting(line: usize, word: &str) -> Failure {
    let hint = match word.to_ascii_lowercase().split('=').next() {
        Some("include") => "replace the line with the content of that file",
        Some("ringname") => "rings are not supported: write each as a block, with `BlockName`",
        Some("-" | "---") => "`topology.yaml` is not supported: write the tree as a `topology.conf`",
        _ => FORMS,
    };
    at_line(line, format!("{} is no setting of a switch or block", quoted(word))).hint(hint)
}

/// `[2, 4]` for `BlockSizes=18,36,72`.
fn widths(line: usize, text: &str) -> Result<Vec<usize>, Failure> {
    let invalid = || {
        at_line(line, format!("invalid `BlockSizes` {}", quoted(text)))
            .hint("write ascending sizes, each a multiple of the one before, as in 18,36,72")
    };
    let sizes: Option<Vec<usize>> =
        text.split(',').map(|size| size.parse::<usize>().ok().filter(|size| *size > 0)).collect();
    let sizes = sizes.ok_or_else(invalid)?;
    if !sizes.is_sorted_by(|small, large| small < large && large.is_multiple_of(*small)) {
        return Err(invalid());
    }
    Ok(sizes.iter().skip(1).map(|size| size / sizes[0]).collect())
}
