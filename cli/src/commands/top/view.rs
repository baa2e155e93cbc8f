//! The state of `muster top`, and what each key does. No input or output.

use super::rows::{Cluster, Row, Tab};
use muster_client::output::time;
use muster_client::output::visible::visible;
use muster_model::sort::Order;

/// Rows or lines for one page.
const PAGE: isize = 20;

/// A key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Key {
    Char(char),
    Up,
    Down,
    Left,
    Right,
    PageUp,
    PageDown,
    Home,
    End,
    Enter,
    Escape,
    Backspace,
    Interrupt,
}

/// What a key asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Quit,
    Cancel(u64),
    /// Read the logs of this ID from now on, or none.
    Logs(Option<String>),
}

/// The result of a call.
#[derive(Debug)]
pub enum News {
    Cluster(Cluster),
    Logs(String, Vec<String>),
    /// Why the screen is not current.
    Trouble(String),
    /// The result of a change.
    Done(String),
}

/// What the keys refer to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mode {
    Table,
    Filter,
    /// The job does not change when the table does.
    Confirm {
        job: u64,
        question: String,
    },
    /// `lines` are `None` until they are read. `up`: number of lines below the screen.
    Logs {
        id: String,
        lines: Option<Vec<String>>,
        up: usize,
    },
}

/// Everything on the screen.
#[derive(Debug)]
pub struct View {
    pub cluster: Cluster,
    pub tab: Tab,
    pub mode: Mode,
    pub filter: String,
    /// The column by which the rows are sorted. `None` for the order of the table.
    pub sort: Option<usize>,
    pub is_reversed: bool,
    /// The filtered and sorted rows of the table.
    pub rows: Vec<Row>,
    pub selected: usize,
    /// The first row on the screen.
    pub top: usize,
    pub trouble: String,
    /// It stays until the next key.
    pub message: String,
}

impl View {
    pub fn new(cluster: Cluster, filter: String) -> Self {
        let mut view = Self {
            cluster,
            tab: Tab::Jobs,
            mode: Mode::Table,
            filter,
            sort: None,
            is_reversed: false,
            rows: Vec::new(),
            selected: 0,
            top: 0,
            trouble: String::new(),
            message: String::new(),
        };
        view.arrange();
        view
    }

    pub fn hear(&mut self, news: News) {
        match news {
            News::Cluster(cluster) => {
                // The selection stays on its row.
                let key = self.rows.get(self.selected).map(|row| row.key.clone());
                let place = self.selected;
                (self.cluster, self.trouble) = (cluster, String::new());
                self.arrange();
                let found = self.rows.iter().position(|row| Some(&row.key) == key.as_ref());
                self.selected = found.unwrap_or(place.min(self.rows.len().saturating_sub(1)));
            }
            News::Logs(of, new) => {
                self.trouble.clear();
                if let Mode::Logs { id, lines, up } = &mut self.mode
                    && *id == of
                    && (*up == 0 || lines.is_none())
                {
                    *lines = Some(new);
                }
            }
            News::Trouble(text) => self.trouble = visible(&text),
            News::Done(text) => self.message = visible(&text),
        }
    }

    pub fn press(&mut self, key: Key) -> Option<Action> {
        self.message.clear();
        match (&mut self.mode, key) {
            (_, Key::Interrupt) => return Some(Action::Quit),
            (Mode::Table, _) => return self.press_in_table(key),
            (Mode::Confirm { job, .. }, _) => {
                let job = *job;
                self.mode = Mode::Table;
                return matches!(key, Key::Char('y' | 'Y')).then_some(Action::Cancel(job));
            }
            (Mode::Logs { .. }, Key::Escape | Key::Char('q')) => {
                self.mode = Mode::Table;
                return Some(Action::Logs(None));
            }
            (Mode::Logs { up, .. }, _) => *up = up.saturating_add_signed(-step(key)),
            (Mode::Filter, Key::Enter) => self.mode = Mode::Table,
            (Mode::Filter, _) => self.edit_filter(key),
        }
        None
    }

    fn edit_filter(&mut self, key: Key) {
        match key {
            Key::Char(letter) if !letter.is_control() => self.filter.push(letter),
            Key::Backspace => {
                self.filter.pop();
            }
            Key::Escape => (self.mode, self.filter) = (Mode::Table, String::new()),
            _ => {}
        }
        self.arrange();
    }

    fn press_in_table(&mut self, key: Key) -> Option<Action> {
        let job = self.rows.get(self.selected).and_then(|row| row.job.clone());
        let tab = self.tab as usize;
        match (key, job) {
            (Key::Char('q'), _) => return Some(Action::Quit),
            (Key::Char('\t') | Key::Right, _) => self.open(tab + 1),
            (Key::Left, _) => self.open(tab + Tab::ALL.len() - 1),
            (Key::Char(digit @ '1'..='5'), _) => self.open(digit as usize - '1' as usize),
            (Key::Char('/'), _) => self.mode = Mode::Filter,
            (Key::Escape, _) => self.edit_filter(key),
            (Key::Char('s'), _) => {
                let next = self.sort.map_or(0, |column| column + 1);
                self.sort = Some(next).filter(|next| *next < self.tab.headings().len());
                self.arrange();
            }
            (Key::Char('r'), _) => {
                self.is_reversed = !self.is_reversed;
                self.arrange();
            }
            (Key::Enter | Key::Char('l'), Some((_, id))) => {
                self.mode = Mode::Logs { id: id.clone(), lines: None, up: 0 };
                return Some(Action::Logs(Some(id)));
            }
            (Key::Char('c'), Some((job, _))) => self.ask(job),
            (Key::Enter | Key::Char('l' | 'c'), None) => {
                self.message = "this row has no single job".to_owned()
            }
            _ => {
                let last = self.rows.len().saturating_sub(1);
                self.selected = self.selected.saturating_add_signed(step(key)).min(last);
            }
        }
        None
    }

    fn ask(&mut self, id: u64) {
        let question = match self.cluster.jobs.iter().find(|job| job.id == id) {
            Some(job) if job.ended.is_some() => {
                self.message = format!("job {id} has ended");
                return;
            }
            Some(job) => {
                let (name, user, running) = (visible(&job.name), visible(&job.user), job.tasks.live());
                format!("cancel job {id} `{name}` of {user}, with {running} running? [y/N]")
            }
            None => format!("cancel all of job {id}? [y/N]"),
        };
        self.mode = Mode::Confirm { job: id, question };
    }

    fn open(&mut self, tab: usize) {
        (self.tab, self.sort, self.is_reversed) = (Tab::ALL[tab % Tab::ALL.len()], None, false);
        self.arrange();
    }

    /// Filters and sorts the rows, and selects the first one.
    fn arrange(&mut self) {
        let filter = self.filter.to_lowercase();
        let mut rows = self.tab.rows(&self.cluster, time::now_ms());
        rows.retain(|row| {
            let has = |word: &str| row.cells.iter().any(|cell| cell.text.to_lowercase().contains(word));
            filter.split_whitespace().all(has)
        });
        if let Some(column) = self.sort {
            rows.order_by(|a, b| a.cells[column].compare(&b.cells[column]));
        }
        if self.is_reversed {
            rows.reverse();
        }
        (self.rows, self.selected) = (rows, 0);
    }
}

/// How many rows a key moves down.
fn step(key: Key) -> isize {
    match key {
        Key::Up | Key::Char('k') => -1,
        Key::Down | Key::Char('j') => 1,
        Key::PageUp => -PAGE,
        Key::PageDown | Key::Char(' ') => PAGE,
        Key::Home | Key::Char('g') => -isize::MAX,
        Key::End | Key::Char('G') => isize::MAX,
        _ => 0,
    }
}
