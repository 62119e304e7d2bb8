//! Variance, standard deviation, covariance, correlation and linear regression.
//!
//! Floats are accumulated by the method of E. A. Youngs and E. M. Cramer (Technometrics 13, 1971),
//! as in PostgreSQL, so that the last digits agree. Integers and numerics are summed exactly.

use std::sync::Arc;

use bigdecimal::num_traits::{Signed, Zero};
use bigdecimal::{BigDecimal, RoundingMode};
use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Float64Type};
use datafusion::common::{Result, ScalarValue, internal_datafusion_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility,
};
use meridian_sql_types::cell::{self, Cell};
use meridian_sql_types::error::external;
use meridian_sql_types::numeric::unconstrained;
use meridian_sql_types::{PgType, SqlError, SqlState, UNCONSTRAINED};

use super::sum::numeric;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    Spread { sample: bool, root: bool },
    Covariance { sample: bool },
    Correlation,
    MeanX,
    MeanY,
    Sxx,
    Syy,
    Sxy,
    Slope,
    Intercept,
    R2,
}

const KINDS: [(&str, Kind); 17] = [
    ("variance", Kind::Spread { sample: true, root: false }),
    ("var_samp", Kind::Spread { sample: true, root: false }),
    ("var_pop", Kind::Spread { sample: false, root: false }),
    ("stddev", Kind::Spread { sample: true, root: true }),
    ("stddev_samp", Kind::Spread { sample: true, root: true }),
    ("stddev_pop", Kind::Spread { sample: false, root: true }),
    ("covar_samp", Kind::Covariance { sample: true }),
    ("covar_pop", Kind::Covariance { sample: false }),
    ("corr", Kind::Correlation),
    ("regr_avgx", Kind::MeanX),
    ("regr_avgy", Kind::MeanY),
    ("regr_sxx", Kind::Sxx),
    ("regr_syy", Kind::Syy),
    ("regr_sxy", Kind::Sxy),
    ("regr_slope", Kind::Slope),
    ("regr_intercept", Kind::Intercept),
    ("regr_r2", Kind::R2),
];

pub(super) fn functions() -> impl Iterator<Item = Arc<AggregateUDF>> {
    KINDS.into_iter().map(|(name, kind)| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(AggregateUDF::from(Statistic { name, kind, signature }))
    })
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Statistic {
    name: &'static str,
    kind: Kind,
    signature: Signature,
}

impl AggregateUDFImpl for Statistic {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let is_number = |own: &DataType| own.is_numeric() || own.is_null();
        match (self.kind, types) {
            (Kind::Spread { .. }, [own]) if own.is_integer() || own.is_decimal() => {
                Ok(types.to_vec())
            }
            (Kind::Spread { .. }, [own]) if is_number(own) => Ok(vec![DataType::Float64]),
            (kind, [y, x])
                if !matches!(kind, Kind::Spread { .. }) && is_number(y) && is_number(x) =>
            {
                Ok(vec![DataType::Float64; 2])
            }
            _ => {
                let types = types.iter().map(|own| PgType::of_arrow(own).display_name());
                let types = types.collect::<Vec<_>>().join(", ");
                let message = format!("function {}({types}) does not exist", self.name);
                Err(external(SqlError::new(SqlState::UNDEFINED_FUNCTION, message)))
            }
        }
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(if types.iter().all(DataType::is_floating) { DataType::Float64 } else { UNCONSTRAINED })
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> Result<Box<dyn Accumulator>> {
        Ok(match self.kind {
            Kind::Spread { sample, root } if *args.return_field.data_type() == UNCONSTRAINED => {
                Box::new(Exact { sample, root, sums: Default::default() })
            }
            kind => Box::new(Floats { kind, moments: Moments::default() }),
        })
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> Result<Vec<FieldRef>> {
        let exact = *args.return_field.data_type() == UNCONSTRAINED;
        let (count, own) = if exact { (3, DataType::Utf8) } else { (6, DataType::Float64) };
        let field = |at| Arc::new(Field::new(format!("{}[{at}]", args.name), own.clone(), true));
        Ok((0..count).map(field).collect())
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

/// The number of pairs, their sums, and the sums of the products of their deviations.
#[derive(Clone, Copy, Debug, Default)]
struct Moments {
    n: f64,
    sx: f64,
    sy: f64,
    sxx: f64,
    syy: f64,
    sxy: f64,
}

impl Moments {
    fn add(&mut self, kind: Kind, y: f64, x: f64) -> Result<(), SqlError> {
        let before = *self;
        (self.n, self.sx, self.sy) = (self.n + 1.0, self.sx + x, self.sy + y);
        if before.n > 0.0 {
            let (dx, dy) = (x * self.n - self.sx, y * self.n - self.sy);
            let scale = 1.0 / (self.n * before.n);
            // PostgreSQL rounds differently in the aggregates of one argument.
            self.sxx += match kind {
                Kind::Spread { .. } => dx * dx / (self.n * before.n),
                _ => dx * dx * scale,
            };
            self.syy += dy * dy * scale;
            self.sxy += dx * dy * scale;
        }
        let (finite_x, finite_y) =
            ((before.sx + x * 0.0).is_finite(), (before.sy + y * 0.0).is_finite());
        let sums = [
            (&mut self.sxx, finite_x),
            (&mut self.syy, finite_y),
            (&mut self.sxy, finite_x && finite_y),
        ];
        for (sum, of_finite_values) in sums {
            if !of_finite_values {
                *sum = f64::NAN;
            }
        }
        self.check_overflow(before, Self { sx: x, sy: y, ..Self::default() })
    }

    fn merge(&mut self, other: Self) -> Result<(), SqlError> {
        if self.n == 0.0 || other.n == 0.0 {
            *self = if self.n == 0.0 { other } else { *self };
            return Ok(());
        }
        let before = *self;
        let dx = self.sx / self.n - other.sx / other.n;
        let dy = self.sy / self.n - other.sy / other.n;
        let (product, n) = (self.n * other.n, self.n + other.n);
        self.sxx += other.sxx + product * dx * dx / n;
        self.syy += other.syy + product * dy * dy / n;
        self.sxy += other.sxy + product * dx * dy / n;
        (self.n, self.sx, self.sy) = (n, self.sx + other.sx, self.sy + other.sy);
        self.check_overflow(before, other)
    }

    /// Fails if a sum is infinite although it was finite in both of the combined parts.
    fn check_overflow(self, left: Self, right: Self) -> Result<(), SqlError> {
        let sums = |it: Self| [it.sx, it.sy, it.sxx, it.syy, it.sxy];
        let [all, left, right] = [self, left, right].map(sums);
        if (0..all.len())
            .any(|at| all[at].is_infinite() && left[at].is_finite() && right[at].is_finite())
        {
            let message = "value out of range: overflow";
            return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        Ok(())
    }

    fn result(self, kind: Kind) -> Option<f64> {
        let Self { n, sx, sy, sxx, syy, sxy } = self;
        let degrees = |sample| Some(n - f64::from(u8::from(sample))).filter(|left| *left > 0.0);
        degrees(false)?;
        let value = match kind {
            Kind::Spread { sample, root: false } => sxx / degrees(sample)?,
            Kind::Spread { sample, root: true } => (sxx / degrees(sample)?).sqrt(),
            Kind::Covariance { sample } => sxy / degrees(sample)?,
            Kind::MeanX => sx / n,
            Kind::MeanY => sy / n,
            Kind::Sxx => sxx,
            Kind::Syy => syy,
            Kind::Sxy => sxy,
            _ if sxx == 0.0 => return None,
            Kind::Slope => sxy / sxx,
            Kind::Intercept => (sy - sx * sxy / sxx) / n,
            Kind::Correlation if syy == 0.0 => return None,
            Kind::Correlation => sxy / (sxx * syy).sqrt(),
            Kind::R2 if syy == 0.0 => 1.0,
            Kind::R2 => sxy * sxy / (sxx * syy),
        };
        Some(if value.is_nan() { f64::NAN } else { value })
    }
}

#[derive(Debug)]
struct Floats {
    kind: Kind,
    moments: Moments,
}

impl Accumulator for Floats {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let column = |at: usize| values[at].as_primitive::<Float64Type>();
        let pairs = column(0).iter().zip(column(values.len() - 1));
        let mut pairs = pairs.filter_map(|(y, x)| y.zip(x));
        pairs.try_for_each(|(y, x)| self.moments.add(self.kind, y, x)).map_err(external)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(self.moments.result(self.kind).into())
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let Moments { n, sx, sy, sxx, syy, sxy } = self.moments;
        Ok([n, sx, sy, sxx, syy, sxy].map(ScalarValue::from).to_vec())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for row in 0..states[0].len() {
            let [n, sx, sy, sxx, syy, sxy] =
                std::array::from_fn(|at| states[at].as_primitive::<Float64Type>().value(row));
            self.moments.merge(Moments { n, sx, sy, sxx, syy, sxy }).map_err(external)?;
        }
        Ok(())
    }
}

/// The variance or deviation of exact numbers.
#[derive(Debug)]
struct Exact {
    sample: bool,
    root: bool,
    /// Their count, their sum, and the sum of their squares.
    sums: [BigDecimal; 3],
}

impl Exact {
    fn result(&self) -> Result<Option<BigDecimal>, SqlError> {
        let [count, sum, squares] = &self.sums;
        let degrees = count - i32::from(self.sample);
        if !degrees.is_positive() {
            return Ok(None);
        }
        let numerator = unconstrained::product(count, squares) - unconstrained::product(sum, sum);
        if !numerator.is_positive() {
            return Ok(Some(BigDecimal::zero()));
        }
        let variance = unconstrained::quotient(&numerator, &(count * degrees))?;
        let digits = variance.fractional_digit_count();
        let result = if self.root { variance.sqrt().unwrap_or_default() } else { variance };
        Ok(Some(result.with_scale_round(digits, RoundingMode::HalfUp)))
    }
}

impl Accumulator for Exact {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for row in 0..values[0].len() {
            if let Some(number) = cell::number(&Cell::of(&values[0], row).map_err(external)?) {
                let [count, sum, squares] = &mut self.sums;
                *count += 1;
                *sum = unconstrained::sum(sum, &number);
                *squares = unconstrained::sum(squares, &unconstrained::product(&number, &number));
            }
        }
        Ok(())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        numeric(self.result().map_err(external)?.as_ref())
    }

    fn size(&self) -> usize {
        size_of_val(self) + 128
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(self.sums.iter().map(|sum| sum.to_plain_string().into()).collect())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        for (sum, parts) in self.sums.iter_mut().zip(states) {
            for part in parts.as_string::<i32>().iter().flatten() {
                let part = part.parse().map_err(|e| internal_datafusion_err!("{e}"))?;
                *sum = unconstrained::sum(sum, &part);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_states_report_an_overflow_unless_a_part_is_infinite() {
        let of = |x: f64| Moments { n: 1.0, sx: x, ..Moments::default() };
        let error = of(1e200).merge(of(-1e200)).expect_err("the squares overflow");
        assert_eq!(error.sqlstate, SqlState::NUMERIC_VALUE_OUT_OF_RANGE);

        let mut infinite = Moments::default();
        infinite.add(Kind::MeanX, 0.0, f64::INFINITY).expect("infinite input is valid");
        infinite.merge(of(1.0)).expect("the sum was infinite before");
        assert_eq!(infinite.result(Kind::MeanX), Some(f64::INFINITY));
    }

    #[test]
    fn merged_states_keep_the_scale_of_a_zero() {
        let new = || Exact { sample: true, root: false, sums: Default::default() };
        let mut merged = new();
        for term in ["100000000000000000.5", "0.000000"] {
            let (mut part, term) = (new(), term.parse().expect("a number"));
            let terms = numeric(Some(&term)).and_then(|it| it.to_array()).expect("an array");
            part.update_batch(&[terms]).expect("added");
            let state = part.state().expect("a state");
            let state: Vec<_> = state.iter().flat_map(ScalarValue::to_array).collect();
            merged.merge_batch(&state).expect("merged");
        }
        let variance = merged.result().expect("computed").expect("two terms");
        assert_eq!(variance.to_plain_string(), "5000000000000000050000000000000000.125000000000");
    }
}
