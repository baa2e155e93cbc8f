//! Paints the state of `muster top` into a buffer.

use super::rows::{Cell, Tab};
use super::view::{Mode, View};
use ratatui_core::buffer::Buffer;
use ratatui_core::layout::Rect;
use ratatui_core::style::{Color, Modifier, Style};
use ratatui_core::text::Line;
use ratatui_core::widgets::Widget;
use ratatui_widgets::tabs::Tabs;

/// Maximum width of a column other than the last one.
const COLUMN_MAX: usize = 24;
const KEYS: &str = "Tab table  s sort  r reverse  / filter  Enter logs  c cancel  q quit";
const BOLD: Style = Style::new().add_modifier(Modifier::BOLD);
const REVERSED: Style = Style::new().add_modifier(Modifier::REVERSED);

pub fn draw(view: &mut View, buffer: &mut Buffer) {
    let area = buffer.area;
    let line = |y: u16| Rect::new(0, y, area.width, 1).intersection(area);
    if area.height < 5 {
        return Line::from("the window is too small").render(line(0), buffer);
    }
    let body = Rect::new(0, 2, area.width, area.height - 3);
    if let Mode::Logs { id, lines, up } = &mut view.mode {
        Line::styled(format!("logs of {id}"), BOLD).render(line(0), buffer);
        logs(lines.as_deref(), up, body, buffer);
    } else {
        Line::from(view.cluster.summary()).render(line(0), buffer);
        let tabs = Tabs::new(Tab::ALL.map(Tab::title)).select(view.tab as usize);
        tabs.highlight_style(REVERSED).render(line(1), buffer);
        let rest = faults(view, body, buffer);
        table(view, rest, buffer);
    }
    footer(view).render(line(area.height - 1), buffer);
}

/// Paints the faults above a table, in at most a third of its area. Returns the rest.
fn faults(view: &View, area: Rect, buffer: &mut Buffer) -> Rect {
    let mut lines = if view.tab == Tab::Faults { Vec::new() } else { view.cluster.fault_lines() };
    let room = usize::from(area.height / 3);
    if lines.len() > room {
        lines[room.saturating_sub(1)] = format!("{} kinds of faults; key 5 lists them", lines.len());
        lines.truncate(room);
    }
    let height = lines.len() as u16;
    for (line, row) in lines.into_iter().zip(area.rows()) {
        Line::styled(line, Style::new().fg(Color::Red)).render(row, buffer);
    }
    Rect::new(area.x, area.y + height, area.width, area.height - height)
}

fn footer(view: &View) -> Line<'static> {
    match &view.mode {
        Mode::Confirm { question, .. } => Line::styled(question.clone(), BOLD.fg(Color::Red)),
        Mode::Filter => Line::from(format!("filter: {}_", view.filter)),
        _ if !view.message.is_empty() => Line::styled(view.message.clone(), BOLD),
        _ if !view.trouble.is_empty() => Line::styled(view.trouble.clone(), BOLD.fg(Color::Red)),
        Mode::Logs { up: 0, .. } => Line::from("arrows scroll  q back"),
        Mode::Logs { .. } => Line::from("paused  End follows again  q back"),
        Mode::Table if view.filter.is_empty() => Line::from(KEYS),
        Mode::Table => Line::from(format!("filter: {} (Esc clears)  {KEYS}", view.filter)),
    }
}

fn logs(lines: Option<&[String]>, up: &mut usize, area: Rect, buffer: &mut Buffer) {
    let Some(lines) = lines.filter(|lines| !lines.is_empty()) else {
        return Line::from(if lines.is_some() { "no output yet" } else { "reading…" }).render(area, buffer);
    };
    let hidden = lines.len().saturating_sub(area.height.into());
    *up = (*up).min(hidden);
    for (line, row) in lines[hidden - *up..].iter().zip(area.rows()) {
        Line::from(line.as_str()).render(row, buffer);
    }
}

/// Columns keep their width, and those on the right are cut, so that a narrow window has whole IDs and states.
fn table(view: &mut View, area: Rect, buffer: &mut Buffer) {
    let height = usize::from(area.height) - 1;
    let first_to_fit = (view.selected + 1).saturating_sub(height);
    view.top = view.top.min(view.rows.len().saturating_sub(height)).clamp(first_to_fit, view.selected);
    let headings = view.tab.headings();
    let mut x = 0;
    for (column, heading) in headings.iter().enumerate() {
        let arrow = if view.is_reversed { "▼" } else { "▲" };
        let heading = format!("{heading}{}", if view.sort == Some(column) { arrow } else { "" });
        let widths = view.rows.iter().map(|row| Line::from(row.cells[column].text.as_str()).width());
        let width = widths.max().unwrap_or(0).max(heading.chars().count()).min(COLUMN_MAX) as u16;
        let width = if column + 1 == headings.len() { area.width } else { width };
        let cells = view.rows[view.top..].iter().map(|row| coloured(&row.cells[column]));
        for (line, y) in std::iter::once(Line::styled(heading, BOLD)).chain(cells).zip(area.y..area.bottom())
        {
            line.render(Rect::new(x, y, width, 1).intersection(area), buffer);
        }
        x += width + 2;
    }
    if !view.rows.is_empty() {
        let y = area.y + 1 + (view.selected - view.top) as u16;
        buffer.set_style(Rect::new(0, y, area.width, 1), REVERSED);
    }
}

fn coloured(cell: &Cell) -> Line<'_> {
    let colour = match cell.text.as_str() {
        "running" | "ready" | "healthy" => Color::Green,
        "pending" | "waiting" | "held" | "draining" | "suspect" | "warning" => Color::Yellow,
        "failed" | "lost" | "quarantined" | "degraded" => Color::Red,
        text if text.ends_with("(idle)") => Color::Yellow,
        _ => Color::Reset,
    };
    Line::styled(cell.text.as_str(), Style::new().fg(colour))
}

#[cfg(test)]
mod tests {
    use super::super::rows::Cluster;
    use super::super::view::{Action, Key, News};
    use super::*;
    use muster_documents::faults::{ClusterFaultDoc, ClusterFaultsDoc, FaultKind};
    use muster_documents::{CountsDoc, GpuDoc, GpuSampleDoc, JobSummary, LeaseDoc, WorkerDoc};
    use ratatui_core::backend::TestBackend;
    use ratatui_core::terminal::Terminal;

    fn job(id: u64, name: &str, running: u64) -> JobSummary {
        JobSummary {
            id,
            name: name.into(),
            user: "ann".into(),
            state: if running > 0 { "running" } else { "pending" }.into(),
            tasks: CountsDoc { total: 1, running, ready: 1 - running, ..CountsDoc::default() },
            ..JobSummary::default()
        }
    }

    fn cluster() -> Cluster {
        let free = GpuDoc { uuid: "a".into(), health: "healthy".into(), ..GpuDoc::default() };
        let sample =
            Some(Box::new(GpuSampleDoc { utilization_permille: Some(0), ..GpuSampleDoc::default() }));
        let held =
            GpuDoc { uuid: "b".into(), held_by: Some("9.t#1".into()), sample, idle: true, ..free.clone() };
        let lease =
            LeaseDoc { attempt: "9.t#1".into(), job: 9, devices: vec!["b".into()], ..Default::default() };
        let (name, state) = ("w1".into(), "ready".into());
        let worker =
            WorkerDoc { name, state, gpus: vec![free, held], leases: vec![lease], ..Default::default() };
        Cluster {
            jobs: vec![job(10, "sweep\x1b[2J", 0), job(9, "train", 1)],
            workers: vec![worker],
            ..Cluster::default()
        }
    }

    fn screen(view: &mut View, width: u16, height: u16) -> Vec<String> {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| draw(view, frame.buffer_mut())).unwrap();
        let lines = terminal.backend().buffer().content.chunks(width.into());
        lines
            .map(|line| line.iter().map(|cell| cell.symbol()).collect::<String>().trim_end().to_owned())
            .collect()
    }

    fn typed(view: &mut View, keys: &str) -> Vec<Action> {
        keys.chars()
            .filter_map(|key| view.press(if key == '\n' { Key::Enter } else { Key::Char(key) }))
            .collect()
    }

    #[test]
    fn top_shows_faults_above_each_table_and_in_their_own() {
        let faults = ClusterFaultsDoc::of(vec![ClusterFaultDoc::of_job(FaultKind::Stall, 9, "is stalled")]);
        let mut view = View::new(Cluster { faults, ..cluster() }, String::new());
        assert_eq!(screen(&mut view, 80, 8)[2], "job 9 is stalled");
        assert!(screen(&mut view, 80, 5)[2].starts_with("ID"));
        typed(&mut view, "5");
        assert_eq!(
            screen(&mut view, 80, 8)[3],
            "warning  job 9 is stalled; hint: `muster explain 9` shows why"
        );
    }

    #[test]
    fn top_counts_a_partly_running_job_once() {
        let mut all = cluster();
        for job in &mut all.jobs {
            job.tasks.ready += 1;
        }
        assert!(all.summary().starts_with("jobs: 1 running, 1 queued"));
    }

    #[test]
    fn top_shows_sorts_and_filters_its_tables() {
        let mut view = View::new(cluster(), String::new());
        let lines = screen(&mut view, 100, 8);
        assert!(
            lines[0].starts_with("jobs: 1 running, 1 queued")
                && lines[0].ends_with("1 of 2 free, 1 held and idle")
        );
        assert!(lines[3].starts_with("10  sweep") && !lines[3].contains('\x1b'), "{lines:?}");
        typed(&mut view, "s");
        let lines = screen(&mut view, 100, 8);
        assert!(lines[2].starts_with("ID▲") && lines[3].starts_with("9 "), "{lines:?}");
        typed(&mut view, "2");
        assert_eq!(view.rows.len(), 1);
        typed(&mut view, "4/IDLE\n");
        let lines = screen(&mut view, 100, 8);
        assert!(lines[3].ends_with("9.t#1 (idle)") && lines[4].is_empty(), "{lines:?}");
    }

    #[test]
    fn top_cancels_only_the_confirmed_job_while_the_table_changes() {
        let mut view = View::new(cluster(), String::new());
        assert_eq!(typed(&mut view, "jcnc\nc"), []);
        let mut newer = cluster();
        newer.jobs.insert(0, job(11, "new", 1));
        view.hear(News::Cluster(newer));
        assert_eq!(screen(&mut view, 100, 8)[7], "cancel job 9 `train` of ann, with 1 running? [y/N]");
        assert_eq!((typed(&mut view, "y"), view.selected), (vec![Action::Cancel(9)], 2));
    }

    #[test]
    fn top_logs_show_the_end_and_scroll() {
        let mut view = View::new(cluster(), String::new());
        assert_eq!(typed(&mut view, "4j\n"), [Action::Logs(Some("9.t#1".into()))]);
        view.hear(News::Logs("9.t#1".into(), (1..=50).map(|n| n.to_string()).collect()));
        assert_eq!(screen(&mut view, 40, 6)[2..5], ["48", "49", "50"]);
        typed(&mut view, "g");
        assert_eq!(screen(&mut view, 40, 6)[2], "1");
        assert_eq!(typed(&mut view, "qq"), [Action::Logs(None), Action::Quit]);
    }

    #[test]
    fn top_keeps_the_selected_row_in_a_window_of_any_size() {
        let jobs = (1..=100).map(|id| job(id, "x", 1)).collect();
        let mut view = View::new(Cluster { jobs, ..Cluster::default() }, String::new());
        typed(&mut view, "G");
        for (width, height) in [(1, 1), (3, 5), (20, 4), (300, 200)] {
            assert_eq!(screen(&mut view, width, height).len(), usize::from(height));
        }
        assert!(screen(&mut view, 20, 6)[4].starts_with("100"));
    }
}
