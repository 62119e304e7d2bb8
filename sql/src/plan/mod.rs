//! Planning: from a parsed query to a physical plan.
//!
//! [`Template::new`] is the entry point. It and [`planner`] run the phases in this order:
//!
//! | phase | work |
//! |---|---|
//! | [`rewrite`](crate::rewrite) | changes the syntax |
//! | DataFusion's `SqlToRel` | resolves names in a [`Scope`], expanding [`views`] and correcting [`relations`] |
//! | [`normalize`] | changes the shape of the plan |
//! | [`analyze`] | gives expressions PostgreSQL's types and semantics |
//! | [`cte`] | shares materialized WITH queries |
//! | [`decorrelate`] | turns subqueries into joins |
//! | [`optimizer`] | runs a fixed list of rules |
//! | [`calls`] | moves the calls of routines into nodes of their own |
//! | DataFusion's physical planner, or a [row plan](crate::row_plan) | builds the operators |
//!
//! [`scalar`] plans single expressions through the same phases.

pub(crate) mod analyze;
pub(crate) mod cache;
pub(crate) mod calls;

mod computed_indexes;
mod cte;
mod decorrelate;
pub(crate) mod domains;
mod frozen;
mod function_calls;
pub(crate) mod limits;
mod normalize;
pub(crate) mod object_names;
pub(crate) mod optimizer;
mod origin;
mod parameters;
pub(crate) mod placeholders;
mod planner;
pub(crate) mod privileges;
mod relations;
pub(crate) mod resources;
mod row_casts;
pub(crate) mod row_marks;
pub(crate) mod scalar;
pub(crate) mod scope;
pub(crate) mod stored;
pub(crate) mod supplied;
pub(crate) mod template;
mod type_of;
pub(crate) mod updatable_views;
pub(crate) mod used_relations;
pub(crate) mod user_objects;
pub(crate) mod views;

pub(crate) use parameters::{Inference, ParameterType, Parameters, fields_of};
pub(crate) use resources::Resources;
pub(crate) use scope::{Relations, Scope};
pub(crate) use template::{Template, result_columns};
