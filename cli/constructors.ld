/* The static constructors of these libraries would delay the start of every command, so they are moved out of
   the list that the loader runs. coordinator/storage/src/constructors.rs runs them when they are needed. */
SECTIONS {
    deferred_constructors : {
        KEEP(*(deferred_constructors))
        KEEP(*liblibmimalloc_sys-*.rlib:*(SORT_BY_INIT_PRIORITY(.init_array.*) .init_array))
        KEEP(*liblibrocksdb_sys-*.rlib:*(SORT_BY_INIT_PRIORITY(.init_array.*) .init_array))
        KEEP(*librocksdb.a:*(SORT_BY_INIT_PRIORITY(.init_array.*) .init_array))
    }
} INSERT AFTER .data;
