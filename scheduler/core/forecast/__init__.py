"""Forecasts made on copies of the decision machine: when a gang will start, and how many more gangs would fit."""
