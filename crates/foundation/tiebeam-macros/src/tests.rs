//! Compile errors of the macros: line and column, the token there, and the message.

use expect_test::{Expect, expect};
use proc_macro2::{TokenStream, TokenTree};

/// Expands `source`, which starts with the attribute, and compares its errors.
#[expect(clippy::needless_pass_by_value, reason = "an `Expect` is made for one comparison")]
fn check(source: &str, expected: Expect) {
    let (attribute, item) = source.trim_start().split_once('\n').unwrap();
    // Keeps the line numbers of `source`.
    let item: TokenStream = format!("\n{item}").parse().unwrap();
    let (name, options) = attribute.trim_matches(['#', '[', ']']).split_once('(').unwrap_or((attribute, ")"));
    let options: TokenStream = options.trim_end_matches(']').strip_suffix(')').unwrap_or_default().parse().unwrap();
    let expanded = match name.trim_matches(['#', '[', ']']) {
        "actor" => crate::actor::expand(options, item),
        "protocol" => crate::protocol::expand(options, item),
        other => panic!("no macro {other}"),
    };
    let mut found = String::new();
    errors(expanded, &mut found);
    expected.assert_eq(&found);
}

/// Collects every `compile_error!` in `tokens`.
fn errors(tokens: TokenStream, found: &mut String) {
    let mut tokens = tokens.into_iter().peekable();
    while let Some(token) = tokens.next() {
        match token {
            TokenTree::Ident(ident) if ident == "compile_error" => {
                tokens.next();
                let Some(TokenTree::Group(message)) = tokens.next() else { panic!("compile_error! has no message") };
                let at = ident.span().start();
                let what = ident.span().source_text().unwrap_or_default();
                let message: syn::LitStr = syn::parse2(message.stream()).unwrap();
                found.push_str(&format!("{}:{} {what}: {}\n", at.line, at.column + 1, message.value()));
            }
            TokenTree::Group(group) => errors(group.stream(), found),
            _ => {}
        }
    }
}

#[test]
fn valid_actor_has_no_errors() {
    check(
        "#[actor(vis = pub(crate), protocols(Ledger, other::Audit))]
        impl<T: Send + 'static> Holder<T> {
            fn init(args: T) -> Self { .. }
            #[call(tag = 1)] async fn put(&mut self, value: T, visit: Box<dyn Fn(&str) -> &str + Send>) -> Option<Self> { .. }
            #[call(deferred)] fn later(&mut self, reply_to: ReplyTo<u64>, ctx: &mut Ctx<Self>) { .. }
            #[cast] fn forward(&mut self, _: &'static str, reply_to: ReplyTo<u64>) { .. }
            #[info] fn hear(&mut self, info: Info) { .. }
            async fn terminate(&mut self, reason: &ExitReason) { .. }
            fn hibernate(&mut self) { .. }
            fn format_status(&self) -> Option<String> { .. }
            fn helper<'a>(&self, text: &'a str) -> impl Iterator<Item = &'a str> { .. }
        }",
        expect![[""]],
    );
}

#[test]
fn actor_needs_init() {
    check(
        "#[actor]\nimpl Counter { #[call] fn get(&self) -> u64 { 1 } }",
        expect![[r#"
        2:6 Counter: actor `Counter` has no `init`, which creates its state; write `async fn init(args: .., ctx: &mut Ctx<Self>) -> Result<Self, ExitReason>`, or `fn init() -> Self`
    "#]],
    );
    check(
        "#[actor]\nimpl Counter { fn init(&self) -> Self { .. } }",
        expect![[r#"
        2:24 &: `init` creates the state and can't take `self`; pass what it needs as an argument
    "#]],
    );
    check(
        "#[actor]\nimpl Counter { fn init(a: u64, b: u64) -> Self { .. } }",
        expect![[r#"
        2:35 u64: `init` takes one argument besides `ctx`; put several values into a tuple or a struct
    "#]],
    );
    check(
        "#[actor]\nimpl Counter { fn init(a: u64) -> Option<Self> { .. } }",
        expect![[r#"
        2:32 -: `init` returns `Self` or `Result<Self, ExitReason>`
    "#]],
    );
    check(
        "#[actor]\nimpl Counter { fn init(a: u64) { .. } }",
        expect![[r#"
        2:19 init: `init` returns `Self` or `Result<Self, ExitReason>`
    "#]],
    );
    check(
        "#[actor]\nimpl Counter { fn init(name: &str) -> Self { .. } }",
        expect![[r#"
        2:30 &: the argument of `init` can't borrow, because a message owns its data; use an owned type such as `String`, `Vec<_>` or `Arc<_>`
    "#]],
    );
}

#[test]
fn actor_is_an_inherent_block_of_an_owned_type() {
    check(
        "#[actor]\nstruct Counter;",
        expect![[r#"
        2:1 struct: `#[actor]` belongs on the `impl` block of the actor's state: expected `impl`
    "#]],
    );
    check(
        "#[actor]\nimpl Ledger for Counter { fn init() -> Self { .. } }",
        expect![[r#"
        2:6 Ledger: `#[actor]` belongs on the actor's inherent `impl` block; to implement a protocol use `#[tiebeam::protocol]`
    "#]],
    );
    check(
        "#[actor]\nimpl<'a> Counter<'a> { fn init() -> Self { .. } }",
        expect![[r#"
        2:6 ': an actor can't borrow data, because it runs until it is stopped; own the data, or share it with `Arc`
    "#]],
    );
    check(
        "#[actor]\nimpl (u64, u64) { fn init() -> Self { .. } }",
        expect![[r#"
        2:6 (u64, u64): an actor must be a struct or an enum, because its messages are named after it
    "#]],
    );
    check(
        "#[actor(tag = 1)]\nimpl Counter { fn init() -> Self { .. } }",
        expect![[r#"
        1:1 tag: `#[actor]` has no option `tag`; the options are `vis = pub(crate)` and `protocols(A, B)`
    "#]],
    );
}

/// All mistakes of a block are reported at once.
#[test]
fn handlers_borrow_the_state() {
    check(
        "#[actor]
        impl Counter {
            fn init() -> Self { .. }
            #[call] fn free(by: u64) -> u64 { by }
            #[cast] fn consuming(self) { .. }
            #[info] fn deaf() { .. }
            #[call] fn boxed(self: Box<Self>) -> u64 { 1 }
            fn terminate(self) { .. }
            async fn hibernate(&mut self) { .. }
        }",
        expect![[r#"
            4:24 free: call `free` must take `&mut self` or `&self`
            5:34 self: cast `consuming` would consume the actor; take `&mut self` or `&self`
            6:24 deaf: info `deaf` must take `&mut self` or `&self`
            7:30 self: call `boxed` would consume the actor; take `&mut self` or `&self`
            8:26 self: hook `terminate` would consume the actor; take `&mut self` or `&self`
            9:13 async: hook `hibernate` must have the signature `fn hibernate(&mut self)`
        "#]],
    );
}

#[test]
fn messages_own_their_data() {
    check(
        "#[actor]
        impl Counter {
            fn init() -> Self { .. }
            #[call] fn borrowed(&self, name: &str) -> u64 { 1 }
            #[cast] fn within(&self, names: Vec<Cow<'_, str>>) { .. }
            #[call] fn unnamed(&self, numbers: impl Iterator<Item = u64>) -> u64 { 1 }
            #[call] fn answer(&self) -> &str { .. }
            #[call] fn generic<T>(&self, value: T) -> u64 { 1 }
            #[cast] fn reason(&self, reason: &ExitReason) { .. }
            #[cast] fn twice(&self, a: &mut Ctx<Self>, b: &mut Ctx<Self>) { .. }
        }",
        expect![[r#"
            4:46 &: argument `name` of call `borrowed` can't borrow, because a message owns its data; use an owned type such as `String`, `Vec<_>` or `Arc<_>`
            5:53 ': argument `names` of cast `within` can't borrow, because a message owns its data; use an owned type such as `String`, `Vec<_>` or `Arc<_>`
            6:48 impl: argument `numbers` of call `unnamed` can't be an `impl Trait`, because a message has a fixed type; use that type or a `Box<dyn _>`
            7:41 &: the reply of call `answer` can't borrow, because a message owns its data; use an owned type such as `String`, `Vec<_>` or `Arc<_>`
            8:31 <: call `generic` can't be generic, because each message has a fixed type; make the actor generic instead
            9:31 &: cast `reason` must take an owned `ExitReason`
            10:56 b: &mut Ctx<Self>: `twice` takes `ctx` twice
        "#]],
    );
}

#[test]
fn method_has_one_marker_with_known_options() {
    check(
        "#[actor]
        impl Counter {
            fn init() -> Self { .. }
            #[call] #[cast] fn both(&self) { .. }
            #[call(retry)] fn unknown(&self) { .. }
            #[cast(deferred)] fn late(&self) { .. }
            #[info(tag = 1)] fn hear(&self, info: Info) { .. }
            #[call = 7] fn value(&self) { .. }
            #[call(tag = \"seven\")] fn text(&self) { .. }
            #[call(tag = 5000000000)] fn large(&self) { .. }
            #[cast] fn replies(&self) -> u64 { 1 }
        }",
        expect![[r#"
            4:21 #: `#[cast]` after `#[call]`: a method handles only one kind of message
            5:20 retry: `#[call]` has no option `retry`; the options are `deferred` and `tag = 7`
            6:20 deferred: `#[cast]` has no option `deferred`; the only option is `tag = 7`
            7:20 tag: `#[info]` has no option `tag`; it has no options
            8:15 call: write options in parentheses: `#[call(..)]`
            9:26 "seven": expected integer literal
            10:26 5000000000: number too large to fit in target type
            11:42 u64: cast `replies` returns a value, but a cast has no reply; make it a `#[call]`
        "#]],
    );
}

#[test]
fn deferred_call_takes_reply_to() {
    check(
        "#[actor]
        impl Counter {
            fn init() -> Self { .. }
            #[call(deferred)] fn lost(&self) { .. }
            #[call(deferred)] fn returns(&self, reply_to: ReplyTo<u64>) -> u64 { 1 }
            #[call] fn forgotten(&self, reply_to: ReplyTo<u64>) { .. }
            #[call(deferred)] fn twice(&self, a: ReplyTo<u64>, b: ReplyTo<u64>) { .. }
        }",
        expect![[r#"
            4:20 deferred: deferred call `lost` must take `reply_to: ReplyTo<_>`
            5:76 u64: deferred call `returns` replies through its `ReplyTo` and can't return a value
            6:51 ReplyTo: call `forgotten` replies with its return value; to reply through a `ReplyTo` write `#[call(deferred)]`
            7:67 ReplyTo: call `twice` can take only one `ReplyTo`
        "#]],
    );
}

#[test]
fn names_and_tags_are_unique() {
    check(
        "#[actor]
        impl Counter {
            fn init() -> Self { .. }
            #[call(tag = 7)] fn get(&self) -> u64 { 1 }
            #[cast(tag = 7)] fn set(&self) { .. }
            #[call] fn try_set(&self) -> u64 { 1 }
            #[call] fn add_2(&self) { .. }
            #[call] fn add2(&self) { .. }
            #[cast] fn client(&self) { .. }
            #[call] fn stop(&self) { .. }
            #[info] fn first(&self, info: Info) { .. }
            #[info] fn second(&self, info: Info) { .. }
        }",
        expect![[r#"
            12:24 second: `first` already handles every `Info`; an actor has one such method
            5:26 7: tag 7 is already used by `get`; each message needs its own permanent tag
            6:24 try_set: `try_set` is already the name of the non-waiting variant of cast `set`; choose another name
            8:24 add2: `add_2` and `add2` would both generate the message `CounterAdd2`
            10:24 stop: `stop` is already a method of every address; choose another name
            9:24 client: message `CounterClient` would have the same name as the client trait; choose another name
        "#]],
    );
}

#[test]
fn protocol_contains_only_calls_and_casts() {
    check("#[protocol]\ntrait Ledger { #[call(tag = 1)] fn balance(&self, account: u64) -> u64; }", expect![[""]]);
    check(
        "#[protocol(remote)]\ntrait Ledger {}",
        expect![[r#"
        1:1 remote: `#[protocol]` takes no options
    "#]],
    );
    check(
        "#[protocol]\nstruct Ledger;",
        expect![[r#"
        2:1 struct: `#[protocol]` belongs on a trait, or on the `impl` block of such a trait for an actor
    "#]],
    );
    check(
        "#[protocol]\ntrait Ledger<T> {}",
        expect![[r#"
        2:13 <: protocol `Ledger` is generic, but each of its messages has a fixed type; define one protocol per type
    "#]],
    );
    check(
        "#[protocol]\ntrait Ledger: Clone {}",
        expect![[r#"
        2:15 Clone: protocol `Ledger` has supertraits, but addresses implement only its messages
    "#]],
    );
    check(
        "#[protocol]
        trait Ledger {
            type Account;
            fn unmarked(&self);
            #[info] fn hear(&self, info: Info);
            #[call] async fn waits(&self) -> u64;
            #[call] fn changes(&mut self) -> u64;
            #[call] fn free() -> u64;
            #[call] fn does(&self) -> u64 { 1 }
            #[call(deferred)] fn late(&self, reply_to: ReplyTo<u64>);
            #[cast] fn borrowed(&self, name: &str);
            #[cfg(unix)] #[cast] fn sometimes(&self);
            #[call(tag = 1)] fn one(&self);
            #[call(tag = 1)] fn another(&self);
        }",
        expect![[r#"
            3:13 type: a protocol can contain only calls and casts
            4:16 unmarked: `unmarked` is neither `#[call]` nor `#[cast]`
            5:24 hear: a protocol can't contain an info
            6:21 async: `waits` can't be async, because the generated method returns a future anyway; write `fn`
            7:32 &: `changes` is called on a shared address; take `&self`
            8:24 free: call `free` must take `&mut self` or `&self`
            9:43 { 1 }: `does` can't have a body, because the actor implements it
            10:20 deferred: write `deferred` in the `impl` block of the actor, because each actor decides whether it replies to `late` later
            11:46 &: argument `name` of cast `borrowed` can't borrow, because a message owns its data; use an owned type such as `String`, `Vec<_>` or `Arc<_>`
            12:13 #: a method of a protocol can't have `cfg`; put it on the whole trait
            14:26 1: tag 1 is already used by `one`; each message needs its own permanent tag
        "#]],
    );
}

#[test]
fn protocol_impl_contains_only_calls_and_casts() {
    check("#[protocol]\nimpl Ledger for Bank { #[cast] fn note(&mut self, text: String) { .. } }", expect![[""]]);
    check(
        "#[protocol]\nimpl Bank {}",
        expect![[r#"
        2:6 Bank: `#[protocol]` belongs on `impl Protocol for Actor`; for the actor's inherent `impl` block use `#[tiebeam::actor]`
    "#]],
    );
    check(
        "#[protocol]
        impl Ledger for Bank {
            const LIMIT: u64 = 1;
            fn unmarked(&self) {}
            #[info] fn hear(&self, info: Info) { .. }
            #[call(tag = 1)] fn balance(&self) -> u64 { 1 }
        }",
        expect![[r#"
            3:13 const: a protocol can contain only calls and casts
            4:16 unmarked: `unmarked` is neither `#[call]` nor `#[cast]`
            5:24 hear: a protocol can't contain an info
            6:26 1: set the tag in the protocol trait, because it is the same for all actors that implement it
        "#]],
    );
}
