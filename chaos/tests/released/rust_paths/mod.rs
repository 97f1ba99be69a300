//! Every public Rust path of 80d465c, ca304a1e, 62c16269 and c3d6eb9a. This test program does not compile when one of them goes.
//!
//! Generic methods are not listed, because they have no path without their type arguments.

#![allow(unused_imports, reason = "the import is the check")]

/// Imports items of one module, each as `Name [variants] (methods and constants),`.
macro_rules! import {
    ($module:path; $($name:ident $([$($variant:ident)*])? $(($($member:ident)*))?,)*) => {
        const _: () = {
            use $module as module;
            $(const _: fn() = || {
                use module::$name as Item;
                $($({ use Item::$variant; })*)?
                $($(let _ = Item::$member;)*)?
            };)*
        };
    };
}

mod release_0_5_0;
mod release_0_4_0;
mod ca304a1e;
mod chaos;
mod node;
mod cluster;
mod log;
mod codec;
