"""What coord needs to live inside a program's process, whose forks, threads, signals, imports, loggers and
random numbers it must neither disturb nor depend on."""
