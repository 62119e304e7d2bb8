//! Means and their 95% confidence intervals.

use super::float;

/// The 0.975 quantile of Student's t distribution for 1 to 9 degrees of freedom.
const T_975: [f64; 9] = [12.7062, 4.3027, 3.1824, 2.7764, 2.5706, 2.4469, 2.3646, 2.3060, 2.2622];

fn t_975(freedom: usize) -> f64 {
    T_975.get(freedom - 1).copied().unwrap_or_else(|| {
        // The expansion around the normal quantile is exact to three decimals from here on.
        let (z, n) = (1.959_964_f64, float(freedom));
        z + (z.powi(3) + z) / (4.0 * n)
            + (5.0 * z.powi(5) + 16.0 * z.powi(3) + 3.0 * z) / (96.0 * n.powi(2))
            + (3.0 * z.powi(7) + 19.0 * z.powi(5) + 17.0 * z.powi(3) - 15.0 * z)
                / (384.0 * n.powi(3))
    })
}

pub(super) fn mean(samples: &[f64]) -> Option<f64> {
    (!samples.is_empty()).then(|| samples.iter().sum::<f64>() / float(samples.len()))
}

/// Half the width of the 95% confidence interval of the mean; `None` for fewer than two samples.
pub(super) fn ci95(samples: &[f64]) -> Option<f64> {
    let freedom = samples.len().checked_sub(1).filter(|freedom| *freedom > 0)?;
    let mean = mean(samples)?;
    let squares: f64 = samples.iter().map(|sample| (sample - mean).powi(2)).sum();
    Some(t_975(freedom) * (squares / float(freedom) / float(samples.len())).sqrt())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_match_the_tables() {
        for (freedom, expected) in [(1, 12.706), (10, 2.228), (30, 2.042), (1_000, 1.962)] {
            assert!((t_975(freedom) - expected).abs() < 5e-4, "{freedom}: {}", t_975(freedom));
        }
    }

    #[test]
    fn an_interval_needs_two_samples() {
        assert_eq!((ci95(&[]), ci95(&[1.0]), ci95(&[3.0, 3.0])), (None, None, Some(0.0)));
        assert!((ci95(&[1.0, 2.0, 3.0]).expect("three") - 2.484).abs() < 1e-3);
    }
}
