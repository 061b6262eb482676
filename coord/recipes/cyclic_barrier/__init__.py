"""`CyclicBarrier`, which breaks when a member fails. Start with `recipe`; `group` has the steps' protocol."""
