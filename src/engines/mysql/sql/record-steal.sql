-- Records a withdrawn steal as request.sql would, so that it has no effect if it is still in the network.
-- :request_id
INSERT IGNORE INTO holdfast_losses (request_id, reason, until_us) VALUES (CONCAT('steal ', :request_id), 'steal', :now + 15 * 60000000);
