"""What `ouzel consume` commits when its records go to another program, through a pipe or with `--exec`."""
