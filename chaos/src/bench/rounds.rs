//! Measures several points again and again, with this build and perhaps another, so that a slow minute affects all of them.

use std::io;
use std::path::{Path, PathBuf};

use holdfast_chaos_load::Figures;

use super::median_of;
use crate::broker::find_holdfast;

/// A binary, and its name in a table.
pub(super) struct Build {
    pub(super) name: &'static str,
    pub(super) binary: PathBuf,
}

/// The figures of each round of one point.
pub(super) struct Samples<'a, P> {
    pub(super) build: &'a Build,
    pub(super) point: P,
    rounds: Vec<Figures>,
}

pub(super) fn builds(holdfast: Option<&Path>, baseline: Option<&Path>) -> io::Result<Vec<Build>> {
    let mut builds = vec![Build { name: "holdfast", binary: find_holdfast(holdfast)? }];
    if baseline.is_some() {
        builds.push(Build { name: "baseline", binary: find_holdfast(baseline)? });
    }
    Ok(builds)
}

/// The order is reversed in every second round. The builds follow each other for each point.
pub(super) fn measure_in_rounds<'a, P: Copy>(
    builds: &'a [Build],
    points: &[P],
    rounds: u16,
    measure: impl Fn(&Build, P) -> io::Result<Figures>,
) -> io::Result<Vec<Samples<'a, P>>> {
    let of_point = |point: P| builds.iter().map(move |build| Samples { build, point, rounds: Vec::new() });
    let mut all: Vec<_> = points.iter().copied().flat_map(of_point).collect();
    for round in 0..rounds {
        for step in 0..all.len() {
            let at = if round.is_multiple_of(2) { step } else { all.len() - 1 - step };
            let figures = measure(all[at].build, all[at].point)?;
            all[at].rounds.push(figures);
        }
    }
    Ok(all)
}

impl<P> Samples<'_, P> {
    /// `None`: no round has this figure.
    pub(super) fn median(&self, name: &str) -> Option<f64> {
        median_of(self.rounds.iter().filter_map(|figures| figures.get(name)).collect())
    }

    /// A cell with the ratio of the medians.
    pub(super) fn ratio_to(&self, other: Option<&Self>, name: &str) -> String {
        let medians = self.median(name).zip(other.and_then(|other| other.median(name)));
        medians.map_or("-".to_owned(), |(own, other)| format!("{:.2}", own / other))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn builds_alternate_and_each_point_has_its_median() {
        let builds = ["a", "b"].map(|name| Build { name, binary: PathBuf::new() });
        let order = RefCell::new(String::new());
        let measure = |build: &Build, point: u8| {
            order.borrow_mut().push_str(&format!("{}{point}", build.name));
            let mut figures = Figures::default();
            figures.set("step", order.borrow().len() / 2);
            Ok(figures)
        };
        let all = measure_in_rounds(&builds, &[3, 9], 3, measure).unwrap();
        assert_eq!(*order.borrow(), "a3b3a9b9b9a9b3a3a3b3a9b9");
        assert_eq!(
            Vec::from_iter(all.iter().filter_map(|samples| samples.median("step"))),
            [8.0, 7.0, 6.0, 5.0]
        );
    }
}
