//! Planning: from a parsed query to a physical plan.
//!
//! [`template::plan`] is the entry point. It and [`planner`] run the phases in this order:
//!
//! | phase | work |
//! |---|---|
//! | [`rewrite`](crate::rewrite) | changes the syntax |
//! | DataFusion's `SqlToRel` | resolves names in a [`Scope`], expanding [`views`] |
//! | [`normalize`] | changes the shape of the plan |
//! | [`analyze`] | gives expressions PostgreSQL's types and semantics |
//! | [`cte`] | shares materialized WITH queries |
//! | [`decorrelate`] | turns subqueries into joins |
//! | [`optimizer`] | runs a fixed list of rules |
//! | [`calls`] | moves the calls of routines into nodes of their own |
//! | DataFusion's physical planner, or the fast path ([`compiled`]) | builds the operators |
//!
//! [`template`] caches the plan with placeholders for its parameters. A plan that calls a stable
//! function is cached unoptimized, because the optimizer replaces the call by its value.

pub(crate) mod analyze;
pub(crate) mod cache;
pub(crate) mod calls;
pub(crate) mod compiled;
mod computed_indexes;
mod cte;
mod decorrelate;
pub(crate) mod domains;
mod frozen;
pub(crate) mod limits;
mod normalize;
pub(crate) mod object_names;
mod optimizer;
mod origin;
mod parameters;
mod planner;
pub(crate) mod privileges;
pub(crate) mod resources;
pub(crate) mod scope;
pub(crate) mod template;
pub(crate) mod updatable_views;
pub(crate) mod user_objects;
pub(crate) mod views;

pub(crate) use parameters::{Inference, Parameters};
pub(crate) use resources::Resources;
pub(crate) use scope::{Relations, Scope};
pub(crate) use template::{describe_query, result_columns};
