//! Fits service times to measured CPU times, by least squares of the relative errors.

/// The numbers of statements, requests, rows read, rows written, log writes and seeks; or the seconds that
/// one of each takes.
pub(super) type Counts = [f64; KINDS];
pub(super) const KINDS: usize = 6;

/// Keeps the times in `known` that are not zero, and fits the others to the CPU time that is left.
pub(super) fn fit_remaining(counted: &[(f64, Counts)], known: &Counts) -> Counts {
    let remainder = |(busy, counts): &(f64, Counts)| {
        let unknown = std::array::from_fn(|at| if known[at] > 0.0 { 0.0 } else { counts[at] });
        (busy - together(counts, known), unknown)
    };
    let fitted = explain(&counted.iter().map(remainder).collect::<Vec<_>>());
    std::array::from_fn(|at| known[at] + fitted[at])
}

/// The nonnegative times that best explain the CPU time of each load.
fn explain(counted: &[(f64, Counts)]) -> Counts {
    let busy = counted.iter().filter(|(busy, _)| *busy > 0.0);
    // Each load counts alike.
    let rows: Vec<_> = busy.map(|(busy, counts)| counts.map(|count| count / busy)).collect();
    // Try each subset of the times; there are few.
    let all = (0..1_u32 << KINDS).map(|kept| {
        let found = least_squares(&rows, std::array::from_fn(|at| kept >> at & 1 == 1));
        let wrong = |row: &Counts| 1.0 - together(row, &found);
        (rows.iter().map(|row| wrong(row).powi(2)).sum::<f64>(), found)
    });
    let possible = all.filter(|(_, found)| found.iter().all(|time| *time >= 0.0));
    possible.min_by(|(a, _), (b, _)| a.total_cmp(b)).map_or([0.0; KINDS], |(_, found)| found)
}

/// The time that all the counted work takes.
pub(super) fn together(counts: &Counts, times: &Counts) -> f64 {
    counts.iter().zip(times).map(|(count, time)| count * time).sum()
}

/// The factors with which each row's sum is nearest to 1, by elimination in the normal equations. Factors that
/// are not `free` are zero.
fn least_squares(rows: &[Counts], free: [bool; KINDS]) -> Counts {
    let mut matrix = [[0.0; KINDS + 1]; KINDS];
    for row in rows {
        for (i, equation) in matrix.iter_mut().enumerate() {
            for (cell, count) in equation.iter_mut().zip(row.iter().chain([&1.0])) {
                *cell += row[i] * count;
            }
        }
    }
    for i in (0..KINDS).filter(|i| !free[*i]) {
        matrix.iter_mut().for_each(|equation| equation[i] = 0.0);
        matrix[i] = [0.0; KINDS + 1];
        matrix[i][i] = 1.0;
    }
    for column in 0..KINDS {
        let size = |row: &usize| matrix[*row][column].abs();
        let pivot = (column..KINDS).max_by(|a, b| size(a).total_cmp(&size(b))).unwrap_or(column);
        matrix.swap(column, pivot);
        let first = matrix[column];
        if first[column].abs() < 1e-12 {
            continue;
        }
        for row in (0..KINDS).filter(|row| *row != column) {
            let factor = matrix[row][column] / first[column];
            for (cell, above) in matrix[row].iter_mut().zip(first) {
                *cell -= factor * above;
            }
        }
    }
    std::array::from_fn(|at| {
        if matrix[at][at].abs() < 1e-12 { 0.0 } else { matrix[at][KINDS] / matrix[at][at] }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_time_separates_counts_that_always_occur_together() {
        let counted = [(0.2, [1_000.0, 14_000.0, 0.0, 0.0, 0.0, 0.0])];
        let [statement, request, ..] = fit_remaining(&counted, &[60e-6, 0.0, 0.0, 0.0, 0.0, 0.0]);
        assert!((statement - 60e-6).abs() < 1e-9, "{statement}");
        assert!((request - 10e-6).abs() < 1e-9, "{request}");
    }

    #[test]
    fn times_are_found_from_what_they_add_up_to() {
        let times = [50e-6, 10e-6, 1e-6, 5e-6, 100e-6, 3e-6];
        let loads = [
            [10_000.0, 0.0, 10_000.0, 0.0, 0.0, 0.0],
            [10_000.0, 10_000.0, 10_000.0, 0.0, 0.0, 0.0],
            [1_000.0, 0.0, 1_000_000.0, 0.0, 0.0, 0.0],
            [5_000.0, 40_000.0, 5_000.0, 5_000.0, 12_000.0, 0.0],
            [500.0, 4_000.0, 0.0, 50_000.0, 1_500.0, 0.0],
            [3_000.0, 3_000.0, 15_000.0, 300.0, 900.0, 0.0],
            [1_000.0, 0.0, 200_000.0, 0.0, 0.0, 100_000.0],
        ];
        let counted = loads.map(|counts| (together(&counts, &times), counts));
        for (found, time) in explain(&counted).into_iter().zip(times) {
            assert!((found - time).abs() < time / 1e3, "{found} {time}");
        }
        // No time is negative.
        let odd = [
            (1.0, [10_000.0, 0.0, 0.0, 0.0, 0.0, 0.0]),
            (0.5, [10_000.0, 10_000.0, 0.0, 0.0, 0.0, 0.0]),
        ];
        let found = explain(&odd);
        assert!(found.iter().all(|time| *time >= 0.0), "{found:?}");
    }
}
