//! Distributions of session lengths.

use std::f64::consts::{LN_2, TAU};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::span::Span;
use crate::world::Random;

/// Session length limits as multiples of the median, so that heavy tails cannot overflow the clock.
const FACTORS: (f64, f64) = (1e-3, 1e4);
/// Number of samples used to approximate a length-biased draw.
const CANDIDATES: usize = 8;

/// The family of the distribution.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Model {
    /// Nodes leave at a constant rate.
    #[default]
    Exponential,
    /// Mostly short sessions with a long tail. Real networks have a shape of 0.34 to 0.59
    /// (Stutzbach & Rejaie, IMC 2006).
    Weibull,
    /// `shape` is sigma of the underlying normal.
    LogNormal,
    /// The heaviest tail; `shape` is alpha, above 1.
    Pareto,
    /// All sessions are equally long, as with fixed leases.
    Fixed,
}

impl std::str::FromStr for Model {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = "expected exponential, weibull, log-normal, pareto or fixed";
        Self::deserialize(toml::Value::from(text))
            .map_err(|_| format!("unknown model {text:?}; {expected}"))
    }
}

/// A distribution of session lengths, scaled by its median or mean.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lifetimes {
    /// The family of the distribution.
    #[serde(default)]
    pub model: Model,
    /// The shape parameter; defaults to 0.5 for Weibull and 1.5 otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none", alias = "sigma")]
    pub shape: Option<f64>,
    /// The median session length.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub median: Option<Span>,
    /// The mean session length, as an alternative to the median.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mean: Option<Span>,
}

impl Lifetimes {
    /// Describes the first invalid parameter, if any.
    pub(crate) fn fault(&self) -> Option<String> {
        let outside = |min, max| !(min..=max).contains(&self.shape());
        let fault = match (self.model, self.median, self.mean) {
            (Model::Exponential | Model::Fixed, ..) if self.shape.is_some() => {
                "this model takes no shape parameter"
            }
            (Model::Weibull | Model::LogNormal, ..) if outside(0.2, 5.0) => {
                "the shape must be between 0.2 and 5"
            }
            (Model::Pareto, ..) if outside(1.05, 10.0) => {
                "the pareto shape must be between 1.05 and 10"
            }
            (_, None, None) => "either median or mean is required",
            (_, Some(_), Some(_)) => "median and mean contradict each other; specify only one",
            (_, Some(given), None) | (_, None, Some(given)) => {
                let is_short = given.as_seconds() < 5.0;
                return is_short.then(|| format!("sessions must last at least 5s, got {given}"));
            }
        };
        Some(fault.to_owned())
    }

    fn shape(&self) -> f64 {
        self.shape.unwrap_or(if self.model == Model::Weibull { 0.5 } else { 1.5 })
    }

    /// Returns the ratio of the mean to the median.
    fn mean_factor(&self) -> f64 {
        let shape = self.shape();
        match self.model {
            Model::Exponential => 1.0 / LN_2,
            Model::Weibull => gamma(1.0 + 1.0 / shape) / LN_2.powf(1.0 / shape),
            Model::LogNormal => (shape * shape / 2.0).exp(),
            Model::Pareto => shape / (shape - 1.0) / 2f64.powf(1.0 / shape),
            Model::Fixed => 1.0,
        }
    }

    /// Returns the median session length.
    pub(crate) fn median_seconds(&self) -> f64 {
        match (self.median, self.mean) {
            (Some(median), _) => median.as_seconds(),
            (None, Some(mean)) => mean.as_seconds() / self.mean_factor(),
            (None, None) => f64::INFINITY,
        }
    }

    /// Returns the mean session length.
    pub(crate) fn mean_seconds(&self) -> f64 {
        self.mean.map_or_else(|| self.median_seconds() * self.mean_factor(), Span::as_seconds)
    }

    /// Returns the fraction of nodes that leave per hour.
    #[must_use]
    pub fn turnover_per_hour(&self) -> f64 {
        3_600.0 / self.mean_seconds()
    }

    /// Rescales the distribution to the given turnover.
    #[must_use]
    pub fn at_turnover(&self, per_hour: f64) -> Self {
        Self { median: None, mean: Some(Span::seconds(3_600.0 / per_hour)), ..*self }
    }

    /// Samples the length of a new session.
    pub(crate) fn draw(&self, rng: &mut Random) -> Duration {
        let (u, v) = (rng.unit().max(1e-12), rng.unit());
        let shape = self.shape();
        let factor = match self.model {
            Model::Exponential => -u.ln() / LN_2,
            Model::Weibull => (-u.ln() / LN_2).powf(1.0 / shape),
            Model::LogNormal => (shape * (-2.0 * u.ln()).sqrt() * (TAU * v).cos()).exp(),
            Model::Pareto => (2.0 * u).powf(-1.0 / shape),
            Model::Fixed => 1.0,
        };
        Duration::from_secs_f64(self.median_seconds() * factor.clamp(FACTORS.0, FACTORS.1))
    }

    /// Samples the remainder of a session in progress, which is biased towards long sessions.
    pub(crate) fn draw_remaining(&self, rng: &mut Random) -> Duration {
        if self.model == Model::Exponential {
            return self.draw(rng);
        }
        let lengths: Vec<f64> = (0..CANDIDATES).map(|_| self.draw(rng).as_secs_f64()).collect();
        Duration::from_secs_f64(lengths[rng.weighted_index(&lengths)] * rng.unit())
    }
}

/// Computes the gamma function for x ≥ 1 (Lanczos, g = 7, n = 9; relative error below 1e-13).
fn gamma(x: f64) -> f64 {
    const COEFFICIENTS: [f64; 8] = [
        676.520_368_121_885_1,
        -1_259.139_216_722_402_8,
        771.323_428_777_653_1,
        -176.615_029_162_140_6,
        12.507_343_278_686_905,
        -0.138_571_095_265_720_12,
        9.984_369_578_019_572e-6,
        1.505_632_735_149_311_6e-7,
    ];
    let x = x - 1.0;
    let series = COEFFICIENTS
        .iter()
        .zip(1u8..)
        .fold(0.999_999_999_999_809_9, |sum, (c, i)| sum + c / (x + f64::from(i)));
    let t = x + 7.5;
    TAU.sqrt() * t.powf(x + 0.5) * (-t).exp() * series
}

#[cfg(test)]
mod tests {

    use super::*;

    fn of(model: Model, shape: Option<f64>) -> Lifetimes {
        Lifetimes { model, shape, median: Some(Span::seconds(600.0)), mean: None }
    }

    #[test]
    fn medians_and_means_are_as_promised() {
        let mut rng = Random::new(7);
        let cases = [
            of(Model::Exponential, None),
            of(Model::Weibull, Some(0.8)),
            of(Model::LogNormal, Some(0.8)),
            of(Model::Pareto, Some(3.0)),
            of(Model::Fixed, None),
        ];
        for lifetimes in cases {
            let mut drawn: Vec<f64> =
                (0..40_000).map(|_| lifetimes.draw(&mut rng).as_secs_f64()).collect();
            drawn.sort_unstable_by(f64::total_cmp);
            let (median, mean) = (drawn[20_000], drawn.iter().sum::<f64>() / 40_000.0);
            assert!((median / 600.0 - 1.0).abs() < 0.05, "{lifetimes:?}: median {median}");
            let expected = lifetimes.mean_seconds();
            assert!((mean / expected - 1.0).abs() < 0.06, "{lifetimes:?}: {mean}, not {expected}");
            let again = lifetimes.at_turnover(lifetimes.turnover_per_hour());
            assert!((again.median_seconds() - 600.0).abs() < 0.01, "{again:?}");
        }
    }

    #[test]
    fn half_of_all_sessions_are_shorter_than_the_median() {
        let mut rng = Random::new(7);
        for model in [Model::Exponential, Model::Weibull, Model::LogNormal] {
            let drawn = (0..10_000).map(|_| of(model, None).draw(&mut rng));
            let shorter = drawn.filter(|session| session.as_secs() < 600).count();
            assert!((4_800..5_200).contains(&shorter), "{model:?}: {shorter}");
        }
    }

    #[test]
    fn invalid_lifetimes_are_rejected_with_a_reason() {
        let both = Lifetimes { mean: Some(Span::seconds(9.0)), ..of(Model::Fixed, None) };
        assert!(both.fault().is_some_and(|f| f.contains("contradict")));
        assert!(of(Model::Pareto, Some(0.9)).fault().is_some());
        assert!(of(Model::Fixed, Some(1.0)).fault().is_some());
        assert!(of(Model::Weibull, None).fault().is_none());
    }
}
