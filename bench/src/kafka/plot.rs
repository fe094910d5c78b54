//! Line plots as SVG elements for the HTML report. The page's style sheet has their colors. Pure.

use std::collections::BTreeSet;

use ouzel_toolkit::numbers::grouped;

const WIDTH: f64 = 520.0;
const HEIGHT: f64 = 260.0;
/// The edges of the area within the axes.
const LEFT: f64 = 62.0;
const RIGHT: f64 = WIDTH - 26.0;
const TOP: f64 = 10.0;
const BOTTOM: f64 = HEIGHT - 40.0;
/// Colors in the style sheet. Further targets repeat them.
pub(crate) const COLORS: usize = 6;
/// A linear axis has at most this many steps.
const STEPS_MAX: f64 = 6.0;

/// A plot with one color for each target.
#[derive(Debug)]
pub(crate) struct Plot {
    pub(crate) title: String,
    pub(crate) x_label: &'static str,
    pub(crate) x: Scale,
    pub(crate) y: Scale,
    pub(crate) lines: Vec<Line>,
    /// The height of a dashed line across the plot.
    pub(crate) limit: Option<f64>,
}

/// The kind of an axis.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scale {
    /// Linear, from 0.
    Linear,
    /// Linear, from 0, with a tick at each of a few whole numbers that have points.
    Counts,
    /// Logarithmic, for microseconds.
    Latency,
    /// Percentiles by their nines: 1 is p90, and 2 is p99.
    Nines,
}

/// The points of one target, or of one of its rounds.
#[derive(Debug)]
pub(crate) struct Line {
    /// The position of the target on the command line.
    pub(crate) target: usize,
    /// The text that appears under the pointer.
    pub(crate) name: String,
    /// A point without a height interrupts the line.
    pub(crate) points: Vec<(f64, Option<f64>)>,
}

/// The ticks of an axis with their labels, from its lowest value to its highest.
struct Axis {
    scale: Scale,
    ticks: Vec<(f64, String)>,
}

impl Plot {
    /// Returns the plot as a `figure`, or nothing if it has no point. `legend` is HTML.
    pub(crate) fn html(&self, legend: &str) -> String {
        let points = || self.lines.iter().flat_map(|line| &line.points);
        if points().all(|(_, y)| y.is_none()) {
            return String::new();
        }
        let x = Axis::new(self.x, points().map(|(x, _)| *x));
        let y = Axis::new(self.y, points().filter_map(|(_, y)| *y).chain(self.limit));
        let across = |value| LEFT + x.share(value) * (RIGHT - LEFT);
        let up = |value| BOTTOM - y.share(value) * (BOTTOM - TOP);
        let title = escaped(&self.title);
        let mut html = format!(r#"<figure><figcaption>{title}</figcaption><div class="legend">{legend}</div>"#);
        html += &format!(r#"<svg viewBox="0 0 {WIDTH} {HEIGHT}" role="img" aria-label="{title}">"#);
        for (at, label) in x.ticks.iter().map(|(value, label)| (across(*value), label)) {
            html += &format!(r#"<path class="grid" d="M{at:.1} {TOP}V{BOTTOM}"/>"#);
            html += &format!(r#"<text x="{at:.1}" y="{}" text-anchor="middle">{label}</text>"#, BOTTOM + 16.0);
        }
        for (at, label) in y.ticks.iter().map(|(value, label)| (up(*value), label)) {
            html += &format!(r#"<path class="grid" d="M{LEFT} {at:.1}H{RIGHT}"/>"#);
            html += &format!(r#"<text x="{}" y="{:.1}" text-anchor="end">{label}</text>"#, LEFT - 6.0, at + 4.0);
        }
        let middle = LEFT.midpoint(RIGHT);
        html += &format!(r#"<text x="{middle}" y="{}" text-anchor="middle">{}</text>"#, HEIGHT - 6.0, self.x_label);
        html.extend(self.limit.map(|limit| format!(r#"<path class="limit" d="M{LEFT} {:.1}H{RIGHT}"/>"#, up(limit))));
        for line in &self.lines {
            let runs = line.points.split(|(_, y)| y.is_none()).filter(|run| !run.is_empty());
            let corner = |(x, y): &(f64, Option<f64>)| format!("{:.1} {:.1}", across(*x), up(y.unwrap_or_default()));
            // The step of length 0 makes a single point visible.
            let path: String =
                runs.map(|run| format!("M{}h0", run.iter().map(corner).collect::<Vec<_>>().join("L"))).collect();
            let (color, name) = (line.target % COLORS, escaped(&line.name));
            html += &format!(r#"<path class="line c{color}" d="{path}"><title>{name}</title></path>"#);
        }
        html + "</svg></figure>\n"
    }
}

impl Axis {
    fn new(scale: Scale, values: impl Iterator<Item = f64> + Clone) -> Axis {
        let (min, max) = values.clone().fold((f64::MAX, 0.0_f64), |(min, max), value| (min.min(value), max.max(value)));
        let ticks = match scale {
            Scale::Linear => linear_ticks(if max > 0.0 { max } else { 1.0 }),
            Scale::Counts => {
                let counts: BTreeSet<u32> = values.map(|value| value as u32).chain([0]).collect();
                counts.into_iter().map(|count| (f64::from(count), count.to_string())).collect()
            }
            Scale::Latency => latency_ticks(min.max(1.0), max.max(1.0)),
            Scale::Nines => {
                let labels = ["p0", "p90", "p99", "p99.9", "p99.99", "p99.999"].map(str::to_owned);
                (0..=max.ceil().max(1.0) as u32).map(f64::from).zip(labels).collect()
            }
        };
        Axis { scale, ticks }
    }

    /// Returns the place of a value on the axis, from 0 to 1.
    fn share(&self, value: f64) -> f64 {
        let place = |value: f64| if matches!(self.scale, Scale::Latency) { value.max(1.0).log10() } else { value };
        let (low, high) = (place(self.ticks[0].0), place(self.ticks[self.ticks.len() - 1].0));
        ((place(value) - low) / (high - low)).clamp(0.0, 1.0)
    }
}

/// Returns 1, 2, 5, 10, 20 and so on, times a power of ten.
fn round_numbers(exponent: i32) -> impl Iterator<Item = f64> {
    (exponent..).flat_map(|exponent| [1.0, 2.0, 5.0].map(|digit| digit * 10_f64.powi(exponent)))
}

fn linear_ticks(max: f64) -> Vec<(f64, String)> {
    let step = round_numbers(-3).find(|step| step * STEPS_MAX >= max).expect("the numbers have no end");
    let decimals = (-step.log10()).ceil().max(0.0) as usize;
    let label = |value: f64| if decimals == 0 { grouped(value as u64) } else { format!("{value:.decimals$}") };
    (0..=(max / step).ceil() as u32).map(|index| f64::from(index) * step).map(|value| (value, label(value))).collect()
}

fn latency_ticks(min: f64, max: f64) -> Vec<(f64, String)> {
    // Over more than two powers of ten, only those powers get a tick.
    let candidates = || round_numbers(0).step_by(if max / min > 100.0 { 3 } else { 1 });
    let low = candidates().take_while(|value| *value <= min).last().unwrap_or(1.0);
    let high = candidates().find(|value| *value >= max && *value > low).expect("the numbers have no end");
    let label = |micros: f64| match micros {
        1e6.. => format!("{} s", micros / 1e6),
        1e3.. => format!("{} ms", micros / 1e3),
        _ => format!("{micros} us"),
    };
    candidates().skip_while(|value| *value < low).take_while(|value| *value <= high).map(|at| (at, label(at))).collect()
}

/// Escapes a text for an element or for an attribute in double quotes.
pub(crate) fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_has_round_ticks_around_its_values() {
        for (scale, values, labels) in [
            (Scale::Linear, [0.0, 0.0], "0.0|0.2|0.4|0.6|0.8|1.0"),
            (Scale::Linear, [3.0, 41_000.0], "0|10,000|20,000|30,000|40,000|50,000"),
            (Scale::Counts, [4.0, 1.0], "0|1|4"),
            (Scale::Latency, [1_000.0, 1_000.0], "1 ms|2 ms"),
            (Scale::Latency, [300.0, 4_000.0], "200 us|500 us|1 ms|2 ms|5 ms"),
            (Scale::Latency, [300.0, 400_000.0], "100 us|1 ms|10 ms|100 ms|1 s"),
            (Scale::Nines, [0.0, 2.5], "p0|p90|p99|p99.9"),
        ] {
            let axis = Axis::new(scale, values.into_iter());
            assert_eq!(axis.ticks.iter().map(|(_, label)| label.as_str()).collect::<Vec<_>>().join("|"), labels);
            assert!(values.iter().all(|value| axis.share(*value).is_finite()));
        }
    }
}
