//! `muster top`: jobs, waiting jobs, workers and GPUs in the whole terminal.
//!
//! `view` has the state and reacts to keys, `rows` makes the tables, and `draw` paints them. `calls` talks to
//! the cluster, so that a slow member never delays a key. `terminal` reads keys and writes the screen.

mod calls;
mod draw;
mod rows;
mod terminal;
mod view;

use muster_client::Client;
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use std::time::Duration;
use terminal::Terminal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::watch;
use view::{Action, View};

/// The longest time between two pictures. It is also when a new size of the window is seen.
const REDRAW: Duration = Duration::from_millis(250);

/// Shows jobs, the queue, workers, GPUs and faults in the whole terminal, and keeps them current.
///
/// Keys: Tab or 1 to 5 select a table, the arrows a row. s sorts by the next column, r reverses the order,
/// and / filters. Enter opens the logs of the job, c cancels it after a question, and q quits.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster top\n  muster top --filter ann")]
pub struct Args {
    /// Start with only the rows that contain all words of this text.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    filter: String,
}

impl Args {
    /// # Errors
    /// There is no terminal, or no coordinator is reachable at the start.
    pub async fn run(self, global: &Global) -> Done {
        terminal::check()?;
        let (mut reader, mut changer) = (Client::new(global)?, Client::new(global)?);
        let mut view = View::new(calls::cluster(&mut reader).await?, self.filter);
        let failed = |error| Failure::new("IO", format!("cannot use the terminal: {error}"));
        let mut terminated = signal(SignalKind::terminate()).map_err(failed)?;
        let mut interrupted = signal(SignalKind::interrupt()).map_err(failed)?;
        let mut terminal = Terminal::open().map_err(failed)?;
        let mut keys = terminal::keys();
        let (send_news, mut news) = unbounded_channel();
        let (send_cancel, cancels) = unbounded_channel();
        let (open_logs, logs) = watch::channel(None);
        let calling = futures::future::join(
            calls::refresh(&mut reader, logs, &send_news),
            calls::cancel(&mut changer, cancels, &send_news),
        );
        let mut calling = std::pin::pin!(calling);
        loop {
            terminal.show(|buffer| draw::draw(&mut view, buffer)).map_err(failed)?;
            tokio::select! {
                key = keys.recv() => match key.map_or(Some(Action::Quit), |key| view.press(key)) {
                    Some(Action::Quit) => return Ok(DONE),
                    Some(Action::Cancel(job)) => {
                        let _ = send_cancel.send(job);
                    }
                    Some(Action::Logs(id)) => {
                        open_logs.send_replace(id);
                    }
                    None => {}
                },
                Some(news) = news.recv() => view.hear(news),
                () = tokio::time::sleep(REDRAW) => {}
                _ = terminated.recv() => return Ok(DONE),
                _ = interrupted.recv() => return Ok(DONE),
                _ = &mut calling => return Ok(DONE),
            }
        }
    }
}
