//! The rule of a queue: a CEL expression over `job`, `tasks` and `groups`. As in constraints, a size or a time
//! that is compared with a string is compared with its value: `t.memory <= '64GiB'`. Out of scope: the values
//! (`rule_facts`), and when a rule is asked.

use crate::expr::{ExprError, parse, path, truth};
use crate::rule_arithmetic::{add_functions, allow_fractions};
use crate::rule_facts::{
    GROUP_FIELDS, JOB_FIELDS, JobFacts, SUM_FIELDS, TASK_FIELDS, TASK_SIZE_FIELDS, WantedFacts,
};
use cel::Value;
use cel::common::ast::{CallExpr, EntryExpr, Expr, LiteralValue, operators};
use cel::parser::Expression;
use muster_model::ids::TaskNo;
use muster_model::jobs::job_spec::{JobSpec, Run, TaskCommon, TaskSpec};
use muster_model::training::group::TaskGroup;
use muster_model::values::duration::Millis;
use muster_model::values::size::Size;
use std::collections::BTreeSet;

/// A checked rule.
#[derive(Clone, Debug)]
pub struct JobRule {
    expression: Expression,
    /// The fields of the job and of its tasks that it reads.
    fields: BTreeSet<&'static str>,
    reads_sizes: bool,
}

impl JobRule {
    /// # Errors
    /// The text is no CEL, is too complex, or has an unknown name.
    pub fn compile(text: &str) -> Result<Self, ExprError> {
        let mut expression = parse(text)?;
        let mut walk = RuleWalk::default();
        walk.visit(&mut expression.expr)?;
        Ok(Self { expression, fields: walk.fields, reads_sizes: walk.reads_sizes })
    }

    /// Whether the result can depend on this field of the job or of a task.
    #[must_use]
    pub fn reads(&self, field: &str) -> bool {
        self.fields.contains(field)
    }

    /// Tries the rule on a plain job, so that its author sees a wrong type before the users do.
    ///
    /// # Errors
    /// It fails for another reason than the values of that job.
    pub fn try_out(&self) -> Result<(), ExprError> {
        let run = Run::Shell("true".into());
        let task = TaskSpec { name: "main".into(), run, needs: Box::default(), common: 0, extra: None };
        let mut spec =
            JobSpec { tasks: vec![task], commons: vec![TaskCommon::default()], ..JobSpec::default() };
        spec.add_group(TaskGroup { name: "main".to_owned(), tasks: vec![TaskNo(0)], ends_with: None }, &[]);
        match self.allows(&JobFacts { spec: &spec, user: "", namespace: "" }) {
            Ok(_) | Err(ExprError::Values(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// # Errors
    /// The evaluation fails, or the rule reads an image that is not known yet. The job has to be refused.
    pub fn allows(&self, job: &JobFacts<'_>) -> Result<bool, ExprError> {
        let wanted = WantedFacts { has_images: self.reads("image"), has_sizes: self.reads_sizes };
        let mut context = job.context(wanted)?;
        add_functions(&mut context)?;
        truth(Value::resolve(&self.expression, &context), false)
    }
}

/// What has fields.
#[derive(Clone, Copy)]
enum FieldOwner {
    Job,
    Task,
    Group,
}

/// A name that a surrounding loop has bound.
struct LoopVariable {
    name: String,
    owner: FieldOwner,
}

#[derive(Default)]
struct RuleWalk {
    bound: Vec<LoopVariable>,
    loops: usize,
    fields: BTreeSet<&'static str>,
    reads_sizes: bool,
}

impl RuleWalk {
    fn visit(&mut self, expr: &mut Expr) -> Result<(), ExprError> {
        if let Some(path) = path(expr) {
            return self.name(&path);
        }
        match expr {
            Expr::Call(call) => {
                read_amount(call)?;
                allow_fractions(call);
                // A computed key can be any field.
                if call.func_name == operators::INDEX
                    && let [of, key] = call.args.as_slice()
                    && !matches!(key.expr, Expr::Literal(LiteralValue::Int(_)))
                    && path(&of.expr).is_none_or(|path| path.len() == 1)
                {
                    self.fields.extend(JOB_FIELDS.into_iter().chain(TASK_FIELDS));
                }
                for part in call.target.iter_mut().map(AsMut::as_mut).chain(&mut call.args) {
                    self.visit(&mut part.expr)?;
                }
            }
            Expr::Comprehension(each) => {
                self.visit(&mut each.iter_range.expr)?;
                self.loops += 1;
                if self.loops > 2 {
                    return Err(ExprError::TooDeep);
                }
                let before = self.bound.len();
                let owner = self.element_of(&each.iter_range.expr);
                let names = [&each.iter_var, &each.accu_var].into_iter().chain(&each.iter_var2);
                self.bound.extend(names.map(|name| LoopVariable { name: name.clone(), owner }));
                for part in [&mut each.accu_init, &mut each.loop_cond, &mut each.loop_step, &mut each.result]
                {
                    self.visit(&mut part.expr)?;
                }
                self.bound.truncate(before);
                self.loops -= 1;
            }
            Expr::List(list) => list.elements.iter_mut().try_for_each(|it| self.visit(&mut it.expr))?,
            Expr::Map(map) => {
                for entry in &mut map.entries {
                    if let EntryExpr::MapEntry(entry) = &mut entry.expr {
                        self.visit(&mut entry.key.expr)?;
                        self.visit(&mut entry.value.expr)?;
                    }
                }
            }
            Expr::Select(select) => {
                self.field(FieldOwner::Task, &select.field)?;
                self.visit(&mut select.operand.expr)?;
            }
            Expr::Struct(_) | Expr::Ident(_) | Expr::Literal(_) | Expr::Unspecified => {}
        }
        Ok(())
    }

    /// What the variable of a loop over this list is. Each field of a group is also one of a task, so a task is
    /// right for a list that is computed.
    fn element_of(&self, list: &Expr) -> FieldOwner {
        let is_groups =
            matches!(list, Expr::Ident(name) if name == "groups") && self.owner_of("groups").is_none();
        if is_groups { FieldOwner::Group } else { FieldOwner::Task }
    }

    /// What a name stands for, if a loop has bound it.
    fn owner_of(&self, name: &str) -> Option<FieldOwner> {
        let variable = self.bound.iter().rev().find(|variable| variable.name == name);
        variable.map(|variable| variable.owner).or(name.starts_with('@').then_some(FieldOwner::Task))
    }

    /// Checks a dotted name, such as `job.labels.team`.
    fn name(&mut self, path: &[String]) -> Result<(), ExprError> {
        let unknown = |hint: &str| Err(ExprError::Unknown { name: path.join("."), hint: hint.to_owned() });
        if let Some(owner) = self.owner_of(&path[0]) {
            return path.get(1).map_or(Ok(()), |field| self.field(owner, field));
        }
        match (path[0].as_str(), path.get(1)) {
            ("job", Some(field)) => self.field(FieldOwner::Job, field),
            // A job can have 100,000 tasks, so their pairs would block a member.
            (list @ ("tasks" | "groups"), None) if self.loops > 0 => {
                Err(ExprError::Syntax(format!("`{list}` is inside a loop; make `{list}` the outer loop")))
            }
            ("job" | "tasks", None) => Ok(()),
            ("groups", None) => {
                self.reads_sizes = true;
                Ok(())
            }
            ("tasks", Some(_)) => unknown("`tasks` is a list, as in tasks.all(t, t.gpus <= 8)"),
            ("groups", Some(_)) => unknown("`groups` is a list, as in groups.all(g, g.gpus <= 8)"),
            _ => unknown("a rule has `job`, `tasks` and `groups`, and text needs quotes"),
        }
    }

    fn field(&mut self, owner: FieldOwner, name: &str) -> Result<(), ExprError> {
        let (noun, plain, sizes): (&str, &[&'static str], &[&'static str]) = match owner {
            FieldOwner::Job => ("`job`", &JOB_FIELDS, &SUM_FIELDS),
            FieldOwner::Task => ("a task", &TASK_FIELDS, &TASK_SIZE_FIELDS),
            FieldOwner::Group => ("a group", &GROUP_FIELDS, &SUM_FIELDS),
        };
        let known = [plain, sizes].concat();
        let Some(field) = known.iter().copied().find(|field| *field == name) else {
            let hint = format!("{noun} has {}", known.join(", "));
            return Err(ExprError::Unknown { name: name.to_owned(), hint });
        };
        self.fields.insert(field);
        self.reads_sizes |= sizes.contains(&field);
        Ok(())
    }
}

/// Replaces a string beside the memory or the time limit of a task by its number.
fn read_amount(call: &mut CallExpr) -> Result<(), ExprError> {
    let [left, right] = call.args.as_mut_slice() else { return Ok(()) };
    let (select, literal) = match (&mut left.expr, &mut right.expr) {
        (Expr::Select(select), Expr::Literal(literal)) | (Expr::Literal(literal), Expr::Select(select)) => {
            (select, literal)
        }
        _ => return Ok(()),
    };
    let LiteralValue::String(text) = &*literal else { return Ok(()) };
    let text = text.inner().to_owned();
    let fault = |kind| ExprError::Literal { field: select.field.clone(), text: text.clone(), kind };
    let is_label = path(&select.operand.expr).is_some_and(|path| path.len() > 1);
    let number = match select.field.as_str() {
        "memory" if !is_label => Size::parse(&text).map_err(|_| fault("size"))?.bytes(),
        "timeout" if !is_label => Millis::parse(&text).map_err(|_| fault("time"))?.0 / 1_000,
        _ => return Ok(()),
    };
    *literal = LiteralValue::Int(i64::try_from(number).unwrap_or(i64::MAX).into());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_rule_with_a_mistake_is_refused() {
        for (text, expected) in [
            ("job.name ==", "invalid expression"),
            ("job.label.team == 'a'", "\"label\""),
            ("tasks.all(t, t.gpu < 1)", "\"gpu\""),
            ("tasks.main.gpus < 1", "\"tasks.main.gpus\""),
            ("job.user == ann", "\"ann\""),
            ("job.name", "not true or false"),
            ("tasks.all(t, t.gpus < 'a')", "failed"),
            ("tasks.all(t, t.memory < 'much')", "not a size"),
            ("tasks.all(a, tasks.all(b, a.gpus == b.gpus))", "inside a loop"),
            ("tasks.all(t, groups.all(g, g.name == t.group))", "inside a loop"),
            ("groups.all(g, g.image != '')", "\"image\""),
            ("groups.all(g, g.gpus < 'a')", "failed"),
        ] {
            let error = JobRule::compile(text).and_then(|rule| rule.try_out()).expect_err(text);
            assert!(error.to_string().contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn queue_rule_knows_whether_it_reads_images() {
        for (text, expected) in [
            ("tasks.all(t, t.image != '')", true),
            ("tasks[0].image != ''", true),
            ("tasks.all(t, ['image'].all(key, t[key] != ''))", true),
            ("job.labels.image == 'a' && job.labels.memory == 'much'", false),
        ] {
            let rule = JobRule::compile(text).expect(text);
            assert_eq!((rule.reads("image"), rule.try_out()), (expected, Ok(())), "{text}");
        }
    }
}
