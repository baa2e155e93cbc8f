//! The process manager for MPI programs: versions 1 and 2 of the PMI wire protocol, which MPICH and the libraries
//! that derive from it use. Through it, the processes publish their addresses and wait for each other.
//!
//! Version 1 has lines such as `cmd=get key=a`. Version 2 has a length of six characters, and then `cmd=kvs-get;key=a;`.

use std::collections::BTreeMap;

/// The variable with the socket of a process.
pub(crate) const SOCKET_VARIABLE: &str = "PMI_FD";
/// Maximum length of a request in bytes. Values have at most 1,024.
const REQUEST_MAX: usize = 64 << 10;
const LENGTH_BYTES: usize = 6;

type Fields = BTreeMap<String, String>;

/// What one process has sent.
#[derive(Debug, Default)]
struct Client {
    bytes: Vec<u8>,
    is_second: bool,
    /// Position of its worker in the step.
    node: usize,
    /// The request that waits for other processes.
    waiting: Option<Fields>,
}

/// The state of one step.
#[derive(Debug)]
pub(crate) struct Pmi {
    name: String,
    clients: Vec<Client>,
    values: Fields,
    of_nodes: BTreeMap<(usize, String), String>,
    /// Number of processes in the barrier.
    arrived: usize,
    /// Ranks and the bytes for them.
    pub answers: Vec<(u32, Vec<u8>)>,
    /// The exit code with which a process has aborted the step.
    pub aborted: Option<u8>,
}

impl Pmi {
    /// `counts`: the number of processes on each worker.
    pub fn new(name: String, counts: &[u32]) -> Self {
        let nodes = counts.iter().enumerate().flat_map(|(node, count)| (0..*count).map(move |_| node));
        let clients: Vec<Client> = nodes.map(|node| Client { node, ..Client::default() }).collect();
        let (mut blocks, mut first) = (String::new(), 0);
        for run in counts.chunk_by(|one, next| one == next) {
            blocks += &format!(",({first},{},{})", run.len(), run[0]);
            first += run.len();
        }
        let values = Fields::from([
            ("PMI_process_mapping".to_owned(), format!("(vector{blocks})")),
            ("universeSize".to_owned(), clients.len().to_string()),
        ]);
        Self {
            name,
            clients,
            values,
            of_nodes: BTreeMap::new(),
            arrived: 0,
            answers: Vec::new(),
            aborted: None,
        }
    }

    /// The variables of a process.
    pub fn variables(&self, rank: u32) -> [(String, String); 3] {
        let all = [
            ("RANK", rank.to_string()),
            ("SIZE", self.clients.len().to_string()),
            ("JOBID", self.name.clone()),
        ];
        all.map(|(name, value)| (format!("PMI_{name}"), value))
    }

    /// Handles bytes of a process.
    pub fn hear(&mut self, rank: usize, bytes: &[u8]) {
        let Some(client) = self.clients.get_mut(rank) else { return };
        client.bytes.extend_from_slice(bytes);
        while let Some(request) = self.clients[rank].request() {
            self.serve(rank, request);
        }
        if self.clients[rank].bytes.len() > REQUEST_MAX {
            self.clients[rank].bytes.clear();
            self.aborted = Some(1);
        }
    }

    fn serve(&mut self, rank: usize, request: Fields) {
        let field = |name: &str| request.get(name).cloned().unwrap_or_default();
        let (command, key, node) = (field("cmd"), field("key"), self.clients[rank].node);
        let (name, size) = (self.name.clone(), self.clients.len());
        let (reply, fields) = match command.as_str() {
            "init" => {
                let is_second = field("pmi_version") == "2";
                let version = if is_second {
                    "pmi_version=2 pmi_subversion=0"
                } else {
                    "pmi_version=1 pmi_subversion=1"
                };
                self.line(rank, &format!("response_to_init rc=0 {version}"));
                self.clients[rank].is_second = is_second;
                return;
            }
            "abort" => {
                self.aborted = Some(field("exitcode").parse().unwrap_or(1));
                return;
            }
            "barrier_in" | "kvs-fence" => return self.arrive(rank, request),
            "put" | "kvs-put" => {
                self.values.insert(key, field("value"));
                ("put_result", String::new())
            }
            "get" => match self.values.get(&key) {
                Some(value) => ("get_result", format!(" value={value}")),
                None => return self.line(rank, "get_result rc=-1 msg=key_not_found value=unknown"),
            },
            "get_maxes" => ("maxes", " kvsname_max=256 keylen_max=64 vallen_max=1024".to_owned()),
            "get_appnum" => ("appnum", " appnum=0".to_owned()),
            "get_my_kvsname" => ("my_kvsname", format!(" kvsname={name}")),
            "get_universe_size" => ("universe_size", format!(" size={size}")),
            "finalize" => ("finalize_ack", String::new()),
            "fullinit" => {
                let place = format!("rank={rank};size={size};appnum=0;debugged=FALSE;pmiverbose=FALSE;");
                ("", format!("pmi-version=2;pmi-subversion=0;{place}"))
            }
            "job-getid" => ("", format!("jobid={name};")),
            "kvs-get" | "info-getjobattr" => ("", found(self.values.get(&key))),
            "info-getnodeattr" => match self.of_nodes.get(&(node, key)) {
                None if field("wait").eq_ignore_ascii_case("true") => {
                    self.clients[rank].waiting = Some(request);
                    return;
                }
                value => ("", found(value)),
            },
            "info-putnodeattr" => {
                self.of_nodes.insert((node, key), field("value"));
                self.release("info-getnodeattr", Self::serve);
                ("", String::new())
            }
            // Such as the start of further processes.
            _ if self.clients[rank].is_second => {
                return self.frame(rank, &request, "rc=-1;errmsg=not supported;");
            }
            _ => return self.line(rank, &format!("{command}_result rc=-1 msg=not_supported")),
        };
        if self.clients[rank].is_second {
            self.frame(rank, &request, &format!("rc=0;{fields}"));
        } else {
            self.line(rank, &format!("{reply} rc=0{fields}"));
        }
    }

    fn arrive(&mut self, rank: usize, request: Fields) {
        self.clients[rank].waiting = Some(request);
        self.arrived += 1;
        if self.arrived == self.clients.len() {
            self.arrived = 0;
            self.release("barrier_in", |pmi, rank, _| pmi.line(rank, "barrier_out rc=0"));
            self.release("kvs-fence", |pmi, rank, request| pmi.frame(rank, &request, "rc=0;"));
        }
    }

    /// Continues the waiting requests with this command.
    fn release(&mut self, command: &str, next: fn(&mut Self, usize, Fields)) {
        for rank in 0..self.clients.len() {
            let is_meant = |request: &mut Fields| request.get("cmd").is_some_and(|own| own == command);
            if let Some(request) = self.clients[rank].waiting.take_if(is_meant) {
                next(self, rank, request);
            }
        }
    }

    fn line(&mut self, rank: usize, text: &str) {
        self.answers.push((u32::try_from(rank).unwrap_or(0), format!("cmd={text}\n").into_bytes()));
    }

    fn frame(&mut self, rank: usize, request: &Fields, fields: &str) {
        let command = request.get("cmd").map_or("", String::as_str);
        let thread = request.get("thrid").map(|id| format!("thrid={id};")).unwrap_or_default();
        let text = format!("cmd={command}-response;{thread}{fields}");
        self.answers
            .push((u32::try_from(rank).unwrap_or(0), format!("{:<6}{text}", text.len()).into_bytes()));
    }
}

fn found(value: Option<&String>) -> String {
    value.map_or_else(
        || "found=FALSE;".to_owned(),
        |value| format!("found=TRUE;value={};", value.replace(';', ";;")),
    )
}

impl Client {
    /// The next complete request.
    fn request(&mut self) -> Option<Fields> {
        let (from, to, separator) = if self.is_second {
            let length: usize =
                std::str::from_utf8(self.bytes.get(..LENGTH_BYTES)?).ok()?.trim().parse().ok()?;
            (LENGTH_BYTES, LENGTH_BYTES + length, ';')
        } else {
            (0, self.bytes.iter().position(|byte| *byte == b'\n')? + 1, ' ')
        };
        let mut text = String::from_utf8_lossy(self.bytes.get(from..to)?).trim_end_matches('\n').to_owned();
        self.bytes.drain(..to);
        if self.is_second {
            // A doubled separator is a part of a value.
            text = text.replace(";;", "\0");
        }
        let pairs = text.split(separator).filter_map(|pair| pair.split_once('='));
        Some(pairs.map(|(name, value)| (name.to_owned(), value.replace('\0', ";"))).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(pmi: &mut Pmi, rank: usize, text: &str) -> Vec<String> {
        pmi.hear(rank, text.as_bytes());
        pmi.answers
            .drain(..)
            .map(|(rank, bytes)| format!("{rank} {}", String::from_utf8_lossy(&bytes)))
            .collect()
    }

    #[test]
    fn pmi_processes_exchange_values_after_a_barrier() {
        let mut pmi = Pmi::new("7.0".to_owned(), &[1, 1]);
        assert_eq!(
            ask(&mut pmi, 0, "cmd=put kvsname=7.0 key=a value=x=1\ncmd=barr"),
            ["0 cmd=put_result rc=0\n"]
        );
        assert!(ask(&mut pmi, 0, "ier_in\n").is_empty());
        assert_eq!(
            ask(&mut pmi, 1, "cmd=barrier_in\n"),
            ["0 cmd=barrier_out rc=0\n", "1 cmd=barrier_out rc=0\n"]
        );
        assert_eq!(ask(&mut pmi, 1, "cmd=get key=a\n"), ["1 cmd=get_result rc=0 value=x=1\n"]);
        assert!(ask(&mut pmi, 1, "cmd=get key=PMI_process_mapping\n")[0].ends_with("=(vector,(0,2,1))\n"));
        assert!(ask(&mut pmi, 1, "cmd=abort exitcode=4\n").is_empty() && pmi.aborted == Some(4));
    }

    #[test]
    fn pmi_of_version_2_has_frames_and_attributes_of_a_worker() {
        let mut pmi = Pmi::new("7.0".to_owned(), &[2]);
        let frame = |text: &str| format!("{:<6}{text}", text.len());
        for rank in 0..2 {
            assert!(
                ask(&mut pmi, rank, "cmd=init pmi_version=2 pmi_subversion=0\n")[0].contains("pmi_version=2")
            );
        }
        assert!(ask(&mut pmi, 1, &frame("cmd=info-getnodeattr;key=k;wait=TRUE;")).is_empty());
        let answers = ask(&mut pmi, 0, &frame("cmd=info-putnodeattr;key=k;value=a;;b;"));
        assert_eq!(
            answers[0],
            format!("1 {}", frame("cmd=info-getnodeattr-response;rc=0;found=TRUE;value=a;;b;"))
        );
        assert_eq!(answers[1], format!("0 {}", frame("cmd=info-putnodeattr-response;rc=0;")));
    }
}
