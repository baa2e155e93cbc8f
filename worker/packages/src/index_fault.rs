//! Whether a build has failed because of a server. uv, pip, micromamba and git tell that only in their output.

use super::failure::last_step;

/// How the report of an error begins. Earlier lines can be about requests that were repeated with success.
const MARKS: [&str; 5] = ["error", "ERROR", "critical", "fatal", "×"];
/// No connection, a broken answer, 408, 429 and 5xx, in lower case.
const PASSING: &str = "server error (5|server error:|too many requests|request timeout|http error 5|http error 408|\
    http error 429|returned error: 5|returned error: 408|returned error: 429|status: 5|status: 408|status: 429|\
    error sending request|error decoding response body|error reading a body|request or response body error|\
    end of file before message length|max retries exceeded|read timed out|operation timed out|network timeout|\
    connection timed out|timeout was reached|connection refused|connection reset|connection aborted|\
    connection broken|connection closed before|incompleteread|incomplete-download|failed to connect to|\
    could not connect to server|couldn't connect to server|not resolve host|name resolution|dns error|\
    network is unreachable|no route to host|all attempts to connect|empty reply from server|\
    transferred a partial file|failure when receiving data|early eof|unexpected disconnect";
const REFUSED: &str = "client error (4|returned error: 4|finalized, status: 4|http error 4";
/// Waiting does not make a worker trust a server.
const UNTRUSTED: &str =
    "invalid peer certificate|certificate verify failed|certificate problem|certificate verification";

/// What a server has done to a build.
#[derive(Debug, PartialEq, Eq)]
pub enum IndexFault {
    Passing { server: String },
    Refused,
}

impl IndexFault {
    /// The fault in the log of a failed build. `None` if it has failed for another reason.
    pub fn of(log: &str) -> Option<Self> {
        let lines: Vec<&str> = last_step(log).lines().map(str::trim).collect();
        let first = lines.iter().position(|line| MARKS.iter().any(|mark| line.starts_with(mark)));
        let error = &lines[first.unwrap_or(lines.len().saturating_sub(3))..];
        let find = |any: &str| {
            error.iter().position(|line| {
                let line = line.to_lowercase();
                any.split('|').any(|words| line.contains(words))
            })
        };
        if find(UNTRUSTED).is_some() {
            return None;
        }
        let Some(at) = find(PASSING) else { return find(REFUSED).map(|_| Self::Refused) };
        let mut nearest = error[..=at].iter().rev().chain(&error[at..]);
        let server = nearest.find_map(|line| server_in(line));
        Some(Self::Passing { server: server.unwrap_or("the package index").to_owned() })
    }
}

/// The host that a line names, without credentials.
fn server_in(line: &str) -> Option<&str> {
    let (_, rest) =
        ["https://", "http://", "ssh://", "host='", "to host "].iter().find_map(|it| line.split_once(it))?;
    let authority = rest.split(|c: char| c.is_whitespace() || "/'\"`)?#".contains(c)).next()?;
    authority.rsplit('@').next().filter(|host| !host.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_fault_is_found_in_the_errors_of_each_installer() {
        for log in [
            "error: Request failed after 1 retry\n  cause: Failed to fetch: http://i:81/simple/a/\n  cause: HTTP \
             status server error (503 Service Unavailable) for url (http://i:81/simple/a/)",
            "fatal: unable to access 'http://me:secret@i:81/r/': The requested URL returned error: 408",
            "ERROR: No matching distribution found for a\nCould not fetch URL http://i:81/a/: 429 Client Error: \
             Too Many Requests for url: http://i:81/a/ - skipping",
            "critical libmamba Multiple errors occurred:\n    Transfer finalized, status: 503 \
             [http://i:81/ch/noarch/repodata.json] 0 bytes\n    https://example.org/issues",
        ] {
            assert_eq!(IndexFault::of(log), Some(IndexFault::Passing { server: "i:81".to_owned() }), "{log}");
        }
        let refused = "fatal: unable to access 'http://i/r/': The requested URL returned error: 403";
        assert_eq!(IndexFault::of(refused), Some(IndexFault::Refused));
        assert_eq!(IndexFault::of("WARNING: Retrying after connection broken\nERROR: gcc has failed"), None);
        assert_eq!(IndexFault::of("error: error sending request\ncause: invalid peer certificate"), None);
    }
}
