//! Reads lists, pipelines and commands. `None` means a syntax error or syntax that this parser lacks.

use super::tree::{Command, Join, Kind, List, Pipeline, Redirection, Statement, Substitution, Tree, Word};
use super::words::is_delimiter;

/// Deeper nesting is not parsed, so that a text cannot exhaust the stack.
const DEPTH_MAX: usize = 48;
/// A longer text is not parsed, so that the memory for its tree stays small.
const BYTES_MAX: usize = 1 << 20;
/// Maximum number of parts of a statement or a pipe. The work for each part depends on the others.
const PARTS_MAX: usize = 1_000;
const CLOSERS: [&str; 8] = ["then", "elif", "else", "fi", "do", "done", "esac", "}"];
/// A longer one comes before its prefixes.
const REDIRECTIONS: [&str; 12] = ["<<<", "<<-", "<<", "<>", "<&", "<", "&>>", "&>", ">>", ">|", ">&", ">"];

/// A here-document whose lines begin after the next line break.
struct OpenDocument {
    delimiter: String,
    strips_tabs: bool,
    is_expanded: bool,
    number: usize,
}

pub(super) struct Parser<'a> {
    /// Ends where the current backticks or here-document end.
    pub text: &'a str,
    pub at: usize,
    pub own_paths: Vec<usize>,
    depth: usize,
    ends_in_document: bool,
    open_documents: Vec<OpenDocument>,
    documents: Vec<Vec<Substitution<'a>>>,
}

pub fn parse(text: &str) -> Option<Tree<'_>> {
    if text.len() > BYTES_MAX {
        return None;
    }
    let mut parser = Parser {
        text,
        at: 0,
        own_paths: Vec::new(),
        depth: 0,
        ends_in_document: false,
        open_documents: Vec::new(),
        documents: Vec::new(),
    };
    let list = parser.list()?;
    let ends_in_document = parser.ends_in_document || !parser.open_documents.is_empty();
    let is_whole = parser.peek().is_none();
    is_whole.then_some(Tree {
        list,
        documents: parser.documents,
        own_paths: parser.own_paths,
        ends_in_document,
    })
}

impl<'a> Parser<'a> {
    pub fn rest(&self) -> &'a [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }

    pub fn peek(&self) -> Option<u8> {
        self.rest().first().copied()
    }

    pub fn sees(&self, sign: &str) -> bool {
        self.rest().starts_with(sign.as_bytes())
    }

    pub fn take(&mut self, sign: &str) -> bool {
        let is_next = self.sees(sign);
        self.at += if is_next { sign.len() } else { 0 };
        is_next
    }

    /// Runs `read` one level deeper.
    pub fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        self.depth += 1;
        let found = if self.depth <= DEPTH_MAX { read(self) } else { None };
        self.depth -= 1;
        found
    }

    /// Runs `read`, which must read exactly up to `end`.
    pub fn up_to<T>(&mut self, end: usize, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let whole = self.text;
        self.text = whole.get(..end)?;
        let found = read(self).filter(|_| self.peek().is_none());
        (self.text, self.at) = (whole, end);
        found
    }

    fn skip_blanks(&mut self) {
        while self.take(" ") || self.take("\t") || self.take("\\\n") {}
        if self.sees("#") {
            self.at += self.line().len();
        }
    }

    /// The rest of the current line.
    fn line(&self) -> &'a [u8] {
        self.rest().split(|byte| *byte == b'\n').next().unwrap_or_default()
    }

    pub fn skip_lines(&mut self) -> Option<()> {
        self.skip_blanks();
        while self.take("\n") {
            for document in std::mem::take(&mut self.open_documents) {
                self.document(&document)?;
            }
            self.skip_blanks();
        }
        Some(())
    }

    fn document(&mut self, document: &OpenDocument) -> Option<()> {
        let start = self.at;
        let mut end = start;
        self.ends_in_document = true;
        while self.peek().is_some() {
            let line = self.line();
            self.at += line.len();
            self.take("\n");
            let tabs = line.iter().take_while(|byte| document.strips_tabs && **byte == b'\t').count();
            if line[tabs..] == *document.delimiter.as_bytes() {
                self.ends_in_document = false;
                break;
            }
            end = self.at;
        }
        if document.is_expanded {
            let after = std::mem::replace(&mut self.at, start);
            let ends_in_document = self.ends_in_document;
            self.documents[document.number] = self.up_to(end, Self::expansions)?;
            (self.at, self.ends_in_document) = (after, ends_in_document);
        }
        Some(())
    }

    fn sees_keyword(&self, keyword: &str) -> bool {
        self.sees(keyword) && self.rest().get(keyword.len()).is_none_or(|byte| is_delimiter(*byte))
    }

    fn take_keyword(&mut self, keyword: &str) -> bool {
        self.skip_blanks();
        self.sees_keyword(keyword) && self.take(keyword)
    }

    fn sees_end_of_list(&self) -> bool {
        self.peek().is_none()
            || [")", ";;", ";&"].iter().any(|sign| self.sees(sign))
            || CLOSERS.iter().any(|keyword| self.sees_keyword(keyword))
    }

    pub fn list(&mut self) -> Option<List<'a>> {
        let mut list = Vec::new();
        loop {
            self.skip_lines()?;
            if self.sees_end_of_list() {
                return Some(list);
            }
            let mut statement = self.statement()?;
            if self.take("&") {
                statement.background = Some(self.at);
            } else if !(self.sees_end_of_list() || self.sees("\n") || self.take(";")) {
                return None;
            }
            list.push(statement);
        }
    }

    /// The list of a substitution, which must contain the lines of its here-documents.
    pub fn substituted_list(&mut self) -> Option<List<'a>> {
        let outer = std::mem::take(&mut self.open_documents);
        let list = self.nested(Self::list)?;
        std::mem::replace(&mut self.open_documents, outer).is_empty().then_some(list)
    }

    fn list_before(&mut self, keyword: &str) -> Option<List<'a>> {
        self.list().filter(|_| self.take_keyword(keyword))
    }

    fn statement(&mut self) -> Option<Statement<'a>> {
        let start = self.at;
        let mut pipelines = Vec::new();
        let mut joins = Vec::new();
        loop {
            let pipeline = self.pipeline().filter(|_| pipelines.len() < PARTS_MAX)?;
            let span = start..pipeline.span.end;
            pipelines.push(pipeline);
            if self.take("&&") {
                joins.push(Join::And);
            } else if self.take("||") {
                joins.push(Join::Or);
            } else {
                return Some(Statement { span, pipelines, joins, background: None });
            }
            self.skip_lines()?;
        }
    }

    fn pipeline(&mut self) -> Option<Pipeline<'a>> {
        let start = self.at;
        let mut commands = Vec::new();
        if self.take_keyword("time") {
            self.take_keyword("-p");
        }
        let is_negated = self.take_keyword("!");
        loop {
            let command = self.nested(Self::command).filter(|_| commands.len() < PARTS_MAX)?;
            let span = start..command.span.end;
            commands.push(command);
            self.skip_blanks();
            if self.sees("||") || !(self.take("|&") || self.take("|")) {
                return Some(Pipeline { span, is_negated, commands });
            }
            self.skip_lines()?;
        }
    }

    fn command(&mut self) -> Option<Command<'a>> {
        self.skip_blanks();
        let start = self.at;
        let mut words = Vec::new();
        let kind = self.compound(&mut words)?;
        let mut command =
            Command { span: start..self.at, kind, assignments: Vec::new(), words, redirections: Vec::new() };
        loop {
            self.skip_blanks();
            let is_simple = matches!(command.kind, Kind::Simple);
            if let Some(operator) = self.redirection_operator() {
                command.redirections.push(self.redirection(operator)?);
            } else if is_simple && self.sees_word() {
                let word = self.word()?;
                let assigns = command.words.is_empty() && is_assignment(word.text);
                (if assigns { &mut command.assignments } else { &mut command.words }).push(word);
            } else if is_simple && command.words.len() == 1 && self.sees("(") {
                command.kind = self.function(command.words.pop()?.text)?;
            } else {
                return (!command.span.is_empty()).then_some(command);
            }
            command.span.end = self.at;
            if let Kind::Function { body, .. } = &command.kind {
                command.span.end = body.span.end;
            }
        }
    }

    /// Reads a compound command, or nothing before a simple one.
    fn compound(&mut self, words: &mut Vec<Word<'a>>) -> Option<Kind<'a>> {
        Some(if self.sees_arithmetic() {
            words.push(self.arithmetic_word()?);
            Kind::Arithmetic
        } else if self.take("(") {
            Kind::Subshell(self.list().filter(|_| self.take(")"))?)
        } else if self.take_keyword("{") {
            Kind::Group(self.list_before("}")?)
        } else if self.take_keyword("[[") {
            self.test(words)?
        } else if self.take_keyword("if") {
            self.if_clause()?
        } else if self.take_keyword("case") {
            self.case_clause(words)?
        } else if self.take_keyword("while") || self.take_keyword("until") {
            Kind::Loop { condition: self.list_before("do")?, body: self.list_before("done")? }
        } else if self.take_keyword("for") || self.take_keyword("select") {
            self.for_clause(words)?
        } else if self.take_keyword("function") {
            self.skip_blanks();
            let name = self.word()?.text;
            self.function(name)?
        } else if self.sees_keyword("coproc") || self.sees_end_of_list() {
            return None;
        } else {
            Kind::Simple
        })
    }

    fn test(&mut self, words: &mut Vec<Word<'a>>) -> Option<Kind<'a>> {
        while !(self.sees_keyword("]]") && self.take("]]")) {
            if is_delimiter(self.peek()?) {
                self.at += 1;
            } else {
                words.push(self.word()?);
            }
        }
        Some(Kind::Test)
    }

    fn if_clause(&mut self) -> Option<Kind<'a>> {
        let mut conditions = Vec::new();
        let mut branches = Vec::new();
        while conditions.is_empty() || self.take_keyword("elif") {
            conditions.push(self.list_before("then")?);
            branches.push(self.list()?);
        }
        if self.take_keyword("else") {
            branches.push(self.list()?);
        }
        self.take_keyword("fi").then_some(Kind::Choice { conditions, branches })
    }

    fn case_clause(&mut self, words: &mut Vec<Word<'a>>) -> Option<Kind<'a>> {
        self.skip_blanks();
        words.push(self.word()?);
        self.skip_lines().filter(|()| self.take_keyword("in"))?;
        let mut branches = Vec::new();
        loop {
            self.skip_lines()?;
            if self.take_keyword("esac") {
                return Some(Kind::Choice { conditions: Vec::new(), branches });
            }
            self.take("(");
            while !self.take(")") {
                if !(self.take("|") || self.take(" ") || self.take("\t") || self.take("\\\n")) {
                    self.word()?;
                }
            }
            branches.push(self.list()?);
            if !([";;&", ";;", ";&"].iter().any(|sign| self.take(sign)) || self.sees_keyword("esac")) {
                return None;
            }
        }
    }

    fn for_clause(&mut self, words: &mut Vec<Word<'a>>) -> Option<Kind<'a>> {
        self.skip_blanks();
        if self.sees_arithmetic() {
            self.arithmetic_word()?;
        } else {
            self.word()?;
        }
        self.skip_lines()?;
        if self.take_keyword("in") {
            self.skip_blanks();
            while self.sees_word() {
                words.push(self.word()?);
                self.skip_blanks();
            }
        }
        self.take(";");
        self.skip_lines().filter(|()| self.take_keyword("do"))?;
        Some(Kind::Loop { condition: Vec::new(), body: self.list_before("done")? })
    }

    fn function(&mut self, name: &'a str) -> Option<Kind<'a>> {
        self.skip_blanks();
        if self.take("(") {
            self.skip_blanks();
            self.take(")").then_some(())?;
        }
        self.skip_lines()?;
        Some(Kind::Function { name, body: Box::new(self.nested(Self::command)?) })
    }

    fn redirection_operator(&mut self) -> Option<&'a str> {
        let digits = self.rest().iter().take_while(|byte| byte.is_ascii_digit()).count();
        let rest = &self.rest()[digits..];
        let sign = REDIRECTIONS.into_iter().find(|sign| rest.starts_with(sign.as_bytes()))?;
        if rest.starts_with(b"<(") || rest.starts_with(b">(") {
            return None;
        }
        let start = self.at;
        self.at += digits + sign.len();
        self.text.get(start..self.at)
    }

    fn redirection(&mut self, operator: &'a str) -> Option<Redirection<'a>> {
        self.skip_blanks();
        let target = self.word()?;
        let is_document = matches!(operator.trim_start_matches(char::is_numeric), "<<" | "<<-");
        let document = is_document.then_some(self.documents.len());
        if let Some(number) = document {
            let delimiter = target.text.replace(['"', '\'', '\\'], "");
            let is_expanded = delimiter == target.text;
            let strips_tabs = operator.ends_with('-');
            self.open_documents.push(OpenDocument { delimiter, strips_tabs, is_expanded, number });
            self.documents.push(Vec::new());
        }
        Some(Redirection { operator, target, document })
    }
}

fn is_assignment(word: &str) -> bool {
    let rest = word.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
    let is_element = rest.starts_with('[') && (rest.contains("]=") || rest.contains("]+="));
    rest.len() < word.len() && (rest.starts_with('=') || rest.starts_with("+=") || is_element)
}
