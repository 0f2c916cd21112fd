"""Protobuf encoding of API objects, for the cases where JSON cannot be used."""
