//! The parts of a parsed text.

/// Positions of bytes in the text.
pub type Span = std::ops::Range<usize>;
pub type List<'a> = Vec<Statement<'a>>;

#[derive(Debug)]
pub struct Tree<'a> {
    pub list: List<'a>,
    /// The substitutions in each here-document.
    pub documents: Vec<Vec<Substitution<'a>>>,
    /// The positions of the name in `$BASH_SOURCE` and `${BASH_SOURCE[0]}`.
    pub own_paths: Vec<usize>,
    /// Whether a here-document lacks its last line, so that it would take in a further one.
    pub ends_in_document: bool,
}

/// Pipelines with `&&` and `||` between them.
#[derive(Debug)]
pub struct Statement<'a> {
    pub span: Span,
    /// At least one.
    pub pipelines: Vec<Pipeline<'a>>,
    /// What follows each pipeline but the last.
    pub joins: Vec<Join>,
    /// The position after its `&`.
    pub background: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Join {
    And,
    Or,
}

#[derive(Debug)]
pub struct Pipeline<'a> {
    pub span: Span,
    pub is_negated: bool,
    /// At least one.
    pub commands: Vec<Command<'a>>,
}

#[derive(Debug)]
pub struct Command<'a> {
    pub span: Span,
    pub kind: Kind<'a>,
    /// The assignments before a program.
    pub assignments: Vec<Word<'a>>,
    /// The program and its arguments, or the words in the head of a compound command.
    pub words: Vec<Word<'a>>,
    pub redirections: Vec<Redirection<'a>>,
}

#[derive(Debug)]
pub enum Kind<'a> {
    Simple,
    /// `[[ … ]]`
    Test,
    /// `(( … ))`
    Arithmetic,
    Group(List<'a>),
    Subshell(List<'a>),
    /// `if` and `case`.
    Choice {
        conditions: Vec<List<'a>>,
        branches: Vec<List<'a>>,
    },
    Loop {
        condition: List<'a>,
        body: List<'a>,
    },
    Function {
        name: &'a str,
        body: Box<Command<'a>>,
    },
}

#[derive(Debug)]
pub struct Word<'a> {
    pub span: Span,
    /// As it is written.
    pub text: &'a str,
    pub substitutions: Vec<Substitution<'a>>,
}

#[derive(Debug)]
pub struct Redirection<'a> {
    /// With its descriptor, as in `2>>`.
    pub operator: &'a str,
    pub target: Word<'a>,
    /// Its position in [`Tree::documents`].
    pub document: Option<usize>,
}

/// `$(…)`, backticks, `<(…)` or `>(…)`.
#[derive(Debug)]
pub struct Substitution<'a> {
    pub span: Span,
    /// Empty for backticks with escapes, whose commands are not written as they run.
    pub body: List<'a>,
    /// Whether it always runs, and ends before its command starts. That is not so in `${X:-$(…)}` and `<(…)`.
    pub runs_first: bool,
}

impl<'a> Word<'a> {
    /// Its text without the quotes around it.
    pub fn unquoted(&self) -> &'a str {
        self.text.trim_matches(['"', '\''])
    }
}

impl<'a> Command<'a> {
    /// The name of the program, without its directory. Empty if there is none.
    pub fn program(&self) -> &'a str {
        match (&self.kind, self.words.first()) {
            (Kind::Simple, Some(word)) => word.unquoted().rsplit('/').next().unwrap_or_default(),
            _ => "",
        }
    }

    pub fn arguments(&self) -> impl Iterator<Item = &'a str> {
        self.words.iter().skip(1).map(Word::unquoted)
    }

    /// Whether it has one of these options, also in a word such as `-qi`.
    pub fn has_option(&self, letters: &str) -> bool {
        let mut options = self.arguments().filter_map(|word| word.strip_prefix('-'));
        options.any(|word| !word.starts_with('-') && word.contains(|letter| letters.contains(letter)))
    }

    /// Those outside of its here-documents.
    pub fn substitutions(&self) -> impl Iterator<Item = &Substitution<'a>> {
        let targets = self.redirections.iter().map(|it| &it.target);
        self.assignments.iter().chain(&self.words).chain(targets).flat_map(|word| &word.substitutions)
    }

    /// The substitution whose exit code is that of this command, because it only assigns variables.
    pub fn decisive_substitution(&self) -> Option<&Substitution<'a>> {
        let substitutions = self.assignments.iter().flat_map(|word| &word.substitutions);
        substitutions.last().filter(|_| self.words.is_empty())
    }

    /// The statements of a compound command, without those that are nested in them.
    pub fn statements(&self) -> impl Iterator<Item = &Statement<'a>> {
        let lists: Vec<&List<'a>> = match &self.kind {
            Kind::Simple | Kind::Test | Kind::Arithmetic | Kind::Function { .. } => Vec::new(),
            Kind::Group(list) | Kind::Subshell(list) => vec![list],
            Kind::Choice { conditions, branches } => conditions.iter().chain(branches).collect(),
            Kind::Loop { condition, body } => vec![condition, body],
        };
        lists.into_iter().flatten()
    }

    /// Calls `visit` for this command and each one in it.
    pub fn walk<'t>(&'t self, visit: &mut dyn FnMut(&'t Self)) {
        visit(self);
        if let Kind::Function { body, .. } = &self.kind {
            body.walk(visit);
        }
        let statements = self.statements().chain(self.substitutions().flat_map(|it| &it.body));
        statements.flat_map(Statement::commands).for_each(|command| command.walk(visit));
    }
}

impl<'a> Statement<'a> {
    pub fn commands(&self) -> impl Iterator<Item = &Command<'a>> {
        self.pipelines.iter().flat_map(|pipeline| &pipeline.commands)
    }

    /// Its command, if it has only one.
    pub fn only_command(&self) -> Option<&Command<'a>> {
        let mut commands = self.commands();
        commands.next().filter(|_| commands.next().is_none())
    }
}
