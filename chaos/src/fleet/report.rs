//! The report of a run: for each event, its time, longest turns and memory against the number of clients.

use super::events::Row;

pub(super) const COLUMNS: [&str; 8] = [
    "clients of a node",
    "event",
    "seconds",
    "hub turn, ms",
    "worker turn, ms",
    "memory, MiB",
    "note",
    "CPU seconds",
];

/// A line of a plot: its class in the style sheet, and its value.
type Series = (&'static str, fn(&Row) -> f64);
const SECONDS: Series = ("first", |row| row.seconds);
const HUB: Series = ("first", |row| row.status.hub_micros as f64 / 1e3);
const WORKER: Series = ("second", |row| row.status.worker_micros as f64 / 1e3);
const MEMORY: Series = ("first", |row| (row.memory >> 20) as f64);

pub(super) fn cells(row: &Row) -> [String; 8] {
    let [hub, worker, memory] = [HUB, WORKER, MEMORY].map(|(_, value)| format!("{:.0}", value(row)));
    [
        row.clients.to_string(),
        row.event.to_owned(),
        format!("{:.1}", row.seconds),
        hub,
        worker,
        memory,
        row.note.clone(),
        format!("{:.1}", row.cpu_seconds),
    ]
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

pub(super) fn page(nodes: u32, rows: &[Row], failure: Option<&str>) -> String {
    let mut body = format!(
        "<h1>A fleet on {}</h1>",
        if nodes == 1 { "one node".to_owned() } else { format!("{nodes} nodes") }
    );
    body += &failure.map_or(String::new(), |failure| format!("<p class=bad>{}</p>", escape(failure)));
    body += "<p>Each plot shows one event against the clients of a node.</p>";
    let turns = "Milliseconds of thread time: <b class=first>hub</b> and <b class=second>workers</b>.";
    let sections = [
        ("Longest turn", turns, &[HUB, WORKER][..]),
        ("Time", "Seconds.", &[SECONDS]),
        ("Memory", "MiB of the largest node, when the event has ended.", &[MEMORY]),
    ];
    for (title, unit, series) in sections {
        body += &format!("<h2>{title}</h2><p>{unit}</p><div class=plots>");
        for first in rows.iter().take_while(|row| row.clients == rows[0].clients) {
            let mut points: Vec<_> = rows.iter().filter(|row| row.event == first.event).collect();
            points.sort_by_key(|row| row.clients);
            body += &format!(
                "<figure><figcaption>{}</figcaption>{}</figure>",
                first.event,
                plot(&points, series)
            );
        }
        body += "</div>";
    }
    body += &format!("<h2>All figures</h2><div class=table><table><tr><th>{}", COLUMNS.join("<th>"));
    body.extend(
        rows.iter().map(|row| format!("<tr><td>{}", cells(row).map(|cell| escape(&cell)).join("<td>"))),
    );
    include_str!("report.html").replace("@BODY@", &(body + "</table></div>"))
}

/// Both axes begin at zero, so a straight line through the corner means linear growth.
fn plot(points: &[&Row], series: &[Series]) -> String {
    let highest =
        series.iter().flat_map(|(_, value)| points.iter().map(|row| value(row))).fold(1.0, f64::max);
    let power = 10_f64.powf(highest.log10().floor());
    let (top, right) =
        ((highest / power).ceil() * power, points.last().map_or(1.0, |row| f64::from(row.clients)));
    let mut svg = "<svg viewBox='0 0 230 130'>".to_owned();
    for share in [0.0, 0.5, 1.0] {
        let (x, y, clients) = (42.0 + 168.0 * share, 108.0 - 98.0 * share, right * share);
        let label = match clients {
            1e6.. => format!("{}M", clients / 1e6),
            1e3.. => format!("{}k", clients / 1e3),
            _ => clients.to_string(),
        };
        svg +=
            &format!("<path d='M42 {y}H210'/><text x=35 y={y} dy=4 text-anchor=end>{}</text>", top * share);
        svg += &format!("<text x={x} y=125 text-anchor=middle>{label}</text>");
    }
    for (class, value) in series {
        let (mut line, mut dots) = (String::new(), String::new());
        for row in points {
            let (x, y) = (42.0 + 168.0 * f64::from(row.clients) / right, 108.0 - 98.0 * value(row) / top);
            line += &format!("{x:.1},{y:.1} ");
            dots += &format!(
                "<circle cx={x:.1} cy={y:.1} r=3><title>{:.1} at {} clients</title></circle>",
                value(row),
                row.clients
            );
        }
        svg += &format!("<g class={class}><polyline points='{line}'/>{dots}</g>");
    }
    svg + "</svg>"
}
