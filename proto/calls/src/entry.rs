//! The form of an entry of the table.

use crate::operation::Operation;
use crate::rule::Rule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

/// The request of a call.
pub trait Call: Sized + Send + 'static {
    type Reply: Serialize + DeserializeOwned;
    const NAME: &'static str;
    /// As in `GET /v1/users`.
    const ROUTE: &'static str;
    const RULE: Rule;

    fn operation() -> Operation;
    fn read<P: Parts>(parts: &mut P) -> Result<Self, P::Error>;
    /// The names in the path, the query and the body.
    fn write(&self) -> (Vec<String>, String, String);
}

/// The parts of a request as they have arrived.
pub trait Parts {
    type Error;

    /// The next name in the path.
    fn name(&mut self) -> String;
    fn query<T: DeserializeOwned>(&self) -> Result<T, Self::Error>;
    fn body<T: DeserializeOwned + Default>(&self) -> Result<T, Self::Error>;
}

/// Gets each call of a subject. A call without a handler does not compile.
pub trait Visit<C: Call> {
    fn visit(&mut self);
}

/// The result of a mutation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Changed {
    /// Number of changed objects, such as task indices or attempts. 0 if there was nothing to change.
    pub changed: u64,
}

impl From<u64> for Changed {
    fn from(changed: u64) -> Self {
        Self { changed }
    }
}

/// The description and the schema of a name in a path.
pub(crate) type Name = (&'static str, fn() -> Value);

pub(crate) fn text() -> Value {
    json!({ "type": "string" })
}

/// Declares queries and bodies, which refuse unknown fields.
macro_rules! inputs {
    ($($item:item)*) => {$(
        #[derive(Clone, Default, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        #[serde(deny_unknown_fields)]
        $item
    )*};
}

/// Declares the calls of a subject, in groups of the OpenAPI document:
///
/// ```text
/// /// The summary in one line, and then the description.
/// Request(name in the path: its Name) query(Type) body(Type) -> Reply, "what the reply is",
///     effect "ROUTE" ROLE ["verb of muster"] ["released gRPC method"] .more_of(the_operation);
/// ```
///
/// The effect is `read`, `change`, which has one effect for each request ID, or `act`, which has no such ID.
macro_rules! calls {
    (@effect read) => { $crate::rule::Effect::Read };
    (@effect change) => { $crate::rule::Effect::Change };
    (@effect act) => { $crate::rule::Effect::Change };
    ($($tag:literal {$(
        $(#[doc = $doc:literal])+
        $name:ident $(($($path:ident: $about:expr),+))? $(query($query:ty))? $(body($body:ty))? -> $reply:ty,
        $answer:literal, $effect:ident $route:literal $needs:ident [$($verb:literal),*] [$($grpc:literal),*]
        $(.$more:ident ($($argument:expr),*))*;
    )*})*) => {
        $($(
            $(#[doc = $doc])+
            pub struct $name { $($(pub $path: String,)+)? $(pub query: $query,)? $(pub body: $body,)? }

            impl $crate::entry::Call for $name {
                type Reply = $reply;
                const NAME: &'static str = stringify!($name);
                const ROUTE: &'static str = $route;
                const RULE: $crate::rule::Rule = $crate::rule::Rule {
                    verbs: &[$($verb),*],
                    needs: $needs,
                    effect: calls!(@effect $effect),
                    calls: &[$route, concat!("Calls/", stringify!($name)), $($grpc),*],
                };

                fn operation() -> $crate::operation::Operation {
                    let operation = $crate::operation::Operation::new($tag, Self::NAME, concat!($($doc, "\n"),+))
                        $($(.path(stringify!($path), $about.0, $about.1()))+)?
                        $(.query::<$query>())? $(.json::<$body>())?
                        .answers::<$reply>($answer) $(.$more ($($argument),*))*;
                    if stringify!($effect) == "change" { operation.mutation() } else { operation }
                }

                fn read<P: $crate::entry::Parts>(_parts: &mut P) -> Result<Self, P::Error> {
                    Ok(Self {
                        $($($path: _parts.name(),)+)?
                        $(query: _parts.query::<$query>()?,)? $(body: _parts.body::<$body>()?,)?
                    })
                }

                // Compiled only for the calls that a client makes.
                #[inline]
                fn write(&self) -> (Vec<String>, String, String) {
                    let query = String::new()
                        $(+ &serde_html_form::to_string::<&$query>(&self.query).expect("flat"))?;
                    let body = String::new()
                        $(+ &serde_json::to_string::<$body>(&self.body).expect("plain data"))?;
                    (vec![$($(self.$path.clone()),+)?], query, body)
                }
            }
        )*)*

        pub(crate) static RULES: &[$crate::rule::Rule] = &[$($(<$name as $crate::entry::Call>::RULE,)*)*];

        /// Visits the calls of this subject.
        pub fn each<V: Sized $($(+ $crate::entry::Visit<$name>)*)*>(visitor: &mut V) {
            $($(<V as $crate::entry::Visit<$name>>::visit(visitor);)*)*
        }
    };
}
