//! Draws rates against a count as an SVG file. Both axes are logarithmic.

use std::collections::BTreeSet;

use super::number;

const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 400.0;
/// The edges of the area with the lines. The names stand to the right of it.
const LEFT: f64 = 96.0;
const RIGHT: f64 = 530.0;
const TOP: f64 = 72.0;
const BOTTOM: f64 = 336.0;
/// Space between two names.
const NAME_HEIGHT: f64 = 16.0;
/// They differ also for people who do not see all colours.
const COLOURS: [&str; 6] = ["#0072b2", "#d55e00", "#009e73", "#8a5a9e", "#222222", "#b58900"];

/// The rates of one load.
pub(super) struct Line {
    pub(super) name: &'static str,
    /// Count and rate, in the order of the counts.
    pub(super) points: Vec<(u16, f64)>,
}

/// One picture.
pub(super) struct Plot {
    pub(super) title: &'static str,
    pub(super) subtitle: String,
    /// What the horizontal axis counts.
    pub(super) across: &'static str,
    pub(super) lines: Vec<Line>,
}

/// The part of the way from `low` to `high` at which a value lies, on a logarithmic scale.
fn fraction(value: f64, low: f64, high: f64) -> f64 {
    if high > low { (value / low).ln() / (high / low).ln() } else { 0.5 }
}

fn text(x: f64, y: f64, attributes: &str, content: &str) -> String {
    format!("<text x=\"{x:.0}\" y=\"{y:.0}\" {attributes}>{content}</text>\n")
}

impl Plot {
    pub(super) fn svg(&self) -> String {
        let points = || self.lines.iter().flat_map(|line| &line.points);
        let counts: BTreeSet<u16> = points().map(|(count, _)| *count).collect();
        let [first, last] = [counts.first(), counts.last()].map(|count| f64::from(*count.unwrap_or(&1)));
        let lowest = points().map(|(_, rate)| rate.log10().floor() as i32).min().unwrap_or(0);
        let highest = points().map(|(_, rate)| rate.log10().floor() as i32 + 1).max().unwrap_or(1);
        let x = |count: u16| LEFT + (RIGHT - LEFT) * fraction(count.into(), first, last);
        let y =
            |rate: f64| BOTTOM - (BOTTOM - TOP) * fraction(rate, 10_f64.powi(lowest), 10_f64.powi(highest));
        let mut svg = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" width=\"{WIDTH}\" \
             font-family=\"sans-serif\" font-size=\"13\" fill=\"#555\">\n<rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n"
        );
        svg += &text(16.0, 28.0, "font-size=\"16\" font-weight=\"bold\" fill=\"#222\"", self.title);
        svg += &text(16.0, 48.0, "", &self.subtitle);
        for rate in (lowest..=highest).map(|power| 10_f64.powi(power)) {
            svg += &format!("<path d=\"M{LEFT} {:.0}H{RIGHT}\" stroke=\"#ddd\"/>\n", y(rate));
            svg += &text(LEFT - 12.0, y(rate) + 4.0, "text-anchor=\"end\"", &number(rate));
        }
        for count in counts {
            svg += &text(x(count), BOTTOM + 22.0, "text-anchor=\"middle\"", &count.to_string());
        }
        svg += &text((LEFT + RIGHT) / 2.0, BOTTOM + 46.0, "text-anchor=\"middle\"", self.across);
        let end = |line: &Line| line.points.last().map_or(BOTTOM, |(_, rate)| y(*rate));
        let mut lines: Vec<_> = self.lines.iter().zip(COLOURS.iter().cycle()).collect();
        lines.sort_by(|(one, _), (other, _)| end(one).total_cmp(&end(other)));
        let mut name_y = 0.0;
        for (line, colour) in lines {
            let places = line.points.iter().map(|(count, rate)| (x(*count), y(*rate)));
            let path: Vec<_> = places.clone().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
            svg += &format!(
                "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>\n",
                path.join(" ")
            );
            svg.extend(places.map(|(x, y)| {
                format!("<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"3.5\" fill=\"{colour}\"/>\n")
            }));
            name_y = (end(line) + 4.0).max(name_y + NAME_HEIGHT);
            svg += &text(RIGHT + 12.0, name_y, &format!("fill=\"{colour}\""), line.name);
        }
        svg + "</svg>\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_lie_on_logarithmic_axes_and_names_do_not_cover_each_other() {
        let line = |name| Line { name, points: vec![(1, 1_000.0), (3, 10_000.0), (9, 10_000.0)] };
        let svg = Plot {
            title: "t",
            subtitle: String::new(),
            across: "nodes",
            lines: vec![line("one"), line("two")],
        }
        .svg();
        assert!(svg.contains("points=\"96.0,336.0 313.0,204.0 530.0,204.0\""), "{svg}");
        assert!(
            svg.contains("y=\"208\" fill=\"#0072b2\">one") && svg.contains("y=\"224\" fill=\"#d55e00\">two"),
            "{svg}"
        );
    }
}
