"""The code that several recipes share. Code that serves only one recipe belongs beside that recipe.

To understand a lock, read `contender_queue`, `grant` and `release`, which "The path of a lock" in
ARCHITECTURE.md connects. docs/design/recipes.md ("Hidden arguments") lists the values that these modules
receive without a parameter.

Waiting for a grant:

- `queued_recipe` has `QueuedRecipe`, the base class of locks and semaphores.
- `contender_queue` has `WaitQueue`, which is ZooKeeper's lock algorithm.
- `contender_names` names and orders the znodes in that queue.
- `acquire` has the context managers behind ``async with recipe:`` and ``acquire()``.
- `timeouts` defines the arguments `timeout` and `wait`, and `attempts` implements a timeout of 0.
- `overload` keeps a queue moving when the timeouts of its contenders expire.
- `reentrancy` detects self-deadlocks. It asks `caller_deadline` whether the program has limited the wait.

Holding and releasing a grant:

- `own_znode` describes the znode that backs a grant.
- `grant` runs the user's block, and cancels it if the grant is lost.
- `hold_limit` implements `hold_at_most`, and `nested_guard` lets many grants share one session guard.
- `fence` has the transactions that a server applies only while a grant is valid.
- `release` deletes the znode.

Running the user's code:

- `stopping` asks a function to stop, and enforces its grace period.
- `exit_status` decides whether a job ran to completion.
- `signal_frames` recognizes an exception that a signal handler has raised.
- `background_errors` has the rule for errors that occur in the background meanwhile.

Znodes and their data:

- `kept_node` has `KeptNode`, an ephemeral znode that is recreated whenever it disappears.
- `restore_failure` ends the waits for a `KeptNode` that cannot recreate its znode.
- `container_parent` creates a recipe's parent znode, and `own_path` chooses the ACL of a recipe's own path.
- `names` validates paths and names, `znode_names` encodes any text as a name, and `json_data` handles JSON.
- `participants` reads the members of a double barrier, also for `coord.tools`.
- `watch_check` finds the events that a server has withheld because of an ACL.

`run_dict` holds the state that the recipe objects of one trio run share, and `wall_time` is their clock.
"""
