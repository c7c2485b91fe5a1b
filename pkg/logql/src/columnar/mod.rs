//! Plans that run a query on the values of lines, without rebuilding the lines.
//!
//! All lines of one [shape](crate::shape) take the same way through a pipeline. A [`Planner`]
//! therefore runs the real stages once per shape, on a *probe*: the shape with a marker in place of
//! each value. The markers in the resulting labels show which values each label consists of. Names,
//! precedence and errors thus come from the same code as for any line.
//!
//! Invariants:
//! * A stage is probed only if no value can change how it reads the line. Otherwise the plan ends
//!   before that stage, and the lines that are left must run through the pipeline.
//! * A plan rejects only lines that the pipeline rejects, and gives only samples that it gives.
//! * A line whose values would set an error is [`Verdict::Undecided`], and no later condition may
//!   reject it.

mod inert;
mod line_condition;
mod plan;
mod planner;
mod probe;

pub use self::line_condition::LineCondition;
pub use self::plan::{
    Binding, Condition, Decoding, DurationPlan, Input, LabelCheck, LabelValue, Plan, RecordPlan, SamplePlan,
    SampleValue, SeriesLabel, StatementPlan, ValuePart, Verdict,
};
pub use self::planner::{Piece, Planner, Template};
pub(crate) use self::probe::Sampling;
