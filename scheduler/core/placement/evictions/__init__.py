"""Plans which running gangs to preempt or move so that another gang fits."""
