"""Group membership (`party`; start there), its znode names (`layout`), service `discovery` and its
`provider`."""
