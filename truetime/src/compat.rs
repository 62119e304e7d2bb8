//! The paths of released versions, for modules that have moved, and the conversions of released types.

#[doc(hidden)]
pub use crate::failpoints as marks;
use crate::{CostModel, WorkCosts};

impl From<CostModel> for WorkCosts {
    fn from(prices: CostModel) -> Self {
        Self { prices, ..Self::default() }
    }
}
