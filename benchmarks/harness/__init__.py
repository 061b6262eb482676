"""Code that the benchmarks share. Start with `servers`, which starts coord or Apache ZooKeeper.

`wire` is a minimal client for generating load, `sample` reads the server's request counters, and `output`
prints results. `warm_up` ensures that no JVM is measured cold.
"""
