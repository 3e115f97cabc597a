//! Means, quantiles and linear regression.

/// Returns `part / whole`, treating a `whole` of zero as one.
pub(crate) fn ratio(part: usize, whole: usize) -> f64 {
    part as f64 / whole.max(1) as f64
}

/// Returns the arithmetic mean, or zero if there are no values.
pub(crate) fn mean(values: impl IntoIterator<Item = impl Into<f64>>) -> f64 {
    let (sum, count) = values.into_iter().fold((0.0_f64, 0_u64), |(s, n), v| (s + v.into(), n + 1));
    sum / count.max(1) as f64
}

/// Returns the quantile function of the values, which is zero if there are none.
pub(crate) fn quantiles(values: impl Iterator<Item = f64>) -> Box<dyn Fn(f64) -> f64> {
    let mut sorted: Vec<f64> = values.collect();
    sorted.sort_unstable_by(f64::total_cmp);
    Box::new(move |share| {
        let index = (sorted.len() as f64 * share) as usize;
        sorted.get(index).or(sorted.last()).copied().unwrap_or(0.0)
    })
}

/// `y = intercept + slope · x`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Line {
    /// Growth of y per unit of x.
    pub slope: f64,
    /// y at x = 0.
    pub intercept: f64,
    /// Share of the variance of y that the line explains, 0–1.
    pub r_squared: f64,
}

impl Line {
    /// Fits a line, or returns `None` if the points do not determine one.
    pub(crate) fn through(points: &[(f64, f64)]) -> Option<Self> {
        let (mean_x, mean_y) = (mean(points.iter().map(|p| p.0)), mean(points.iter().map(|p| p.1)));
        let sum = |f: &dyn Fn(f64, f64) -> f64| {
            points.iter().map(|(x, y)| f(x - mean_x, y - mean_y)).sum::<f64>()
        };
        let (xx, xy, yy) = (sum(&|x, _| x * x), sum(&|x, y| x * y), sum(&|_, y| y * y));
        if points.len() < 2 || xx == 0.0 {
            return None;
        }
        let slope = xy / xx;
        let r_squared = if yy == 0.0 { 1.0 } else { xy * xy / (xx * yy) };
        Some(Self { slope, intercept: mean_y - slope * mean_x, r_squared })
    }

    /// Evaluates the line at `x`.
    pub(crate) fn at(&self, x: f64) -> f64 {
        self.intercept + self.slope * x
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_on_a_line_give_that_line() {
        let line = Line::through(&[(1.0, 5.0), (2.0, 7.0), (4.0, 11.0)]).expect("three points");
        assert!((line.slope - 2.0).abs() < 1e-12 && (line.intercept - 3.0).abs() < 1e-12);
        assert!((line.r_squared - 1.0).abs() < 1e-12);
    }

    #[test]
    fn uncorrelated_points_have_no_fit() {
        let line = Line::through(&[(0.0, 1.0), (0.0, 3.0), (1.0, 1.0), (1.0, 3.0)]).expect("four");
        assert_eq!((line.slope, line.at(0.5), line.r_squared), (0.0, 2.0, 0.0));
        assert_eq!(Line::through(&[(1.0, 1.0), (1.0, 2.0)]), None);
    }
}
