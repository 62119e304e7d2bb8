//! An attribute that shortens the compilation of async trait implementations.
//!
//! To prove a future `Send`, rustc walks every type that it holds. It caches the result, except in
//! functions with lifetime bounds, and `#[async_trait]` gives every method such bounds. Each method
//! that can reach a whole node or a query plan then adds up to seconds to every build and check.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    FnArg, Ident, ImplItem, ImplItemFn, ItemImpl, Lifetime, ReceiverKind, ReturnType, Signature,
    Type, TypeReference, parse_macro_input, parse_quote,
};

/// Replaces `#[async_trait]` on the implementation of such a trait, with the same behavior.
///
/// The body of each async method moves to a private inherent method, which a function without lifetime
/// bounds boxes. The type must belong to the crate, and the methods must take `&self` or `&mut self`
/// and have no generic parameters.
#[proc_macro_attribute]
pub fn async_impl(_: TokenStream, item: TokenStream) -> TokenStream {
    let mut block = parse_macro_input!(item as ItemImpl);
    let Some(name) = block.trait_.as_ref().and_then(|(path, _)| path.segments.last()) else {
        let error = syn::Error::new_spanned(&block.self_ty, "expected a trait implementation");
        return error.into_compile_error().into();
    };
    let (prefix, mut inherent) = (name.ident.to_string().to_lowercase(), Vec::new());
    for item in &mut block.items {
        if let ImplItem::Fn(method) = item
            && method.sig.asyncness.is_some()
        {
            inherent.extend(outline(method, &prefix));
        }
    }
    let ((generics, _, bounds), own_type) = (block.generics.split_for_impl(), &block.self_ty);
    quote! {
        #[allow(clippy::unused_async, clippy::unused_self, reason = "the trait sets the signatures")]
        impl #generics #own_type #bounds { #(#inherent)* }
        #block
    }
    .into()
}

/// Makes a trait method forward its arguments, and returns the two inherent methods behind it.
fn outline(method: &mut ImplItemFn, prefix: &str) -> [ImplItemFn; 2] {
    let mut body = method.clone();
    body.sig.ident = format_ident!("{prefix}_{}_body", method.sig.ident);
    let (body_name, boxed_name) = (&body.sig.ident, format_ident!("{}_boxed", body.sig.ident));
    let arguments = name_arguments(&mut method.sig);

    let mut boxed = boxed_signature(&method.sig, &mut || parse_quote!('future));
    (boxed.ident, boxed.generics) = (boxed_name.clone(), parse_quote!(<'future>));
    let boxed = parse_quote!(#boxed { Box::pin(self.#body_name(#(#arguments),*)) });

    // The trait has one lifetime for each reference, and then that of the future.
    let mut lifetimes = Vec::new();
    method.sig = boxed_signature(&method.sig, &mut || {
        let lifetime = Lifetime::new(&format!("'life{}", lifetimes.len()), body_name.span());
        lifetimes.push(lifetime.clone());
        lifetime
    });
    method.sig.generics = parse_quote!(<#(#lifetimes: 'future,)* 'future>);
    method.block = parse_quote!({ self.#boxed_name(#(#arguments),*) });
    method.attrs.retain(|attribute| attribute.path().is_ident("doc"));
    [body, boxed]
}

/// Replaces the patterns of the arguments by names, and returns those.
fn name_arguments(signature: &mut Signature) -> Vec<Ident> {
    let mut names = Vec::new();
    for input in &mut signature.inputs {
        if let FnArg::Typed(argument) = input {
            let name = format_ident!("argument{}", names.len());
            argument.pat = parse_quote!(#name);
            names.push(name);
        }
    }
    names
}

/// The signature with a boxed future as its result, and the `next` lifetime for each elided one.
fn boxed_signature(signature: &Signature, next: &mut dyn FnMut() -> Lifetime) -> Signature {
    let mut boxed = Signature { asyncness: None, ..signature.clone() };
    for input in &mut boxed.inputs {
        match input {
            FnArg::Receiver(receiver) => {
                if let ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
                    *lifetime = Some(next());
                }
            }
            FnArg::Typed(argument) => NameLifetimes(next).visit_type_mut(&mut argument.ty),
        }
    }
    let output = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => Type::clone(output),
    };
    boxed.output =
        parse_quote!(-> ::core::pin::Pin<Box<dyn Future<Output = #output> + Send + 'future>>);
    boxed
}

struct NameLifetimes<'n>(&'n mut dyn FnMut() -> Lifetime);

impl VisitMut for NameLifetimes<'_> {
    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(&mut self.0);
        visit_mut::visit_type_reference_mut(self, reference);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = self.0();
        }
    }
}
